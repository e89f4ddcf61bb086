"""Hook tools for storage, resources and the charm's stored state."""

import json
from typing import Any

from minijuju.agent import toolkit
from minijuju.model import errors


@toolkit.tool("storage-list", form="smart")
def storage_list(call: toolkit.Call) -> list[str]:
    """List the attached storage instances."""
    name = call.word(0)
    found = sorted(instance.id for instance in call.context.storage())
    return [storage_id for storage_id in found if not name or storage_id.rsplit("/", 1)[0] == name]


@toolkit.tool("storage-get", values="s", form="smart")
def storage_get(call: toolkit.Call) -> Any:
    """Print the kind and location of a storage instance."""
    hook = call.context.hook
    storage_id = call.flag("s") or (hook.storage if hook else "")
    if not storage_id:
        raise toolkit.UsageError("no storage instance specified")
    instance = next((each for each in call.context.storage() if each.id == storage_id), None)
    if instance is None or instance.attachment_lost:
        raise errors.JujuError(f'storage "{storage_id}" not found')
    values = {"kind": instance.kind, "location": instance.location}
    if not call.word(0):
        return values
    if call.word(0) not in values:
        raise errors.JujuError(f'invalid storage attribute "{call.word(0)}"')
    return values[call.word(0)]


@toolkit.tool("storage-add")
def storage_add(call: toolkit.Call) -> None:
    """Add storage to the unit when the hook succeeds."""
    if not call.words:
        raise toolkit.UsageError("storage add requires a storage directive")
    for word in call.words:
        name, _, directive = word.partition("=")
        if name not in call.context.meta.storage:
            raise errors.JujuError(f'charm storage "{name}" not found')
        call.context.buffer.storage.append((name, directive or "1"))


@toolkit.tool("resource-get", unlocked=True)
def resource_get(call: toolkit.Call) -> toolkit.PlainOutput:
    """Fetch a resource's file if it has changed, and print its path."""
    if not call.words:
        raise toolkit.UsageError("missing required resource name")
    return toolkit.PlainOutput(call.services.fetch_resource(call.context, call.words[0]))


@toolkit.tool("state-get", form="smart")
def state_get(call: toolkit.Call) -> Any:
    """Print the charm's stored state, or one key of it."""
    values = call.context.charm_state()
    if call.word(0) not in ("", "-"):
        return values.get(call.word(0))
    return values or json.loads(call.context.state.behaviour.empty_state_output)


@toolkit.tool("state-set", values="file")
def state_set(call: toolkit.Call) -> None:
    """Change the charm's stored state when the hook succeeds."""
    call.context.buffer.charm_state.update(toolkit.parse_settings(call, call.words))


@toolkit.tool("state-delete")
def state_delete(call: toolkit.Call) -> None:
    """Delete a key of the charm's stored state when the hook succeeds."""
    call.context.buffer.charm_state[call.word(0)] = None
