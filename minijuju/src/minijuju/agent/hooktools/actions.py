"""Hook tools for the running action's parameters, results and log."""

import re
from typing import Any

from minijuju.agent import toolkit
from minijuju.model import errors

KEY = re.compile(r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?")
RESERVED = ("stdout", "stderr", "stdout-encoding", "stderr-encoding", "return-code")


@toolkit.tool("action-get", form="smart", needs_task=True)
def action_get(call: toolkit.Call) -> Any:
    """Print all parameters, or the one with a dotted path."""
    assert call.context.task
    value: Any = call.context.task.params
    for key in call.word(0).split(".") if call.word(0) else ():
        value = value.get(key) if isinstance(value, dict) else None
    return value


@toolkit.tool("action-set", needs_task=True)
def action_set(call: toolkit.Call) -> None:
    """Set the action's results."""
    for word in call.words:
        path, given, value = word.partition("=")
        keys = path.split(".")
        if not given:
            raise toolkit.UsageError(f'argument "{word}" must be of the form key...=value')
        for key in keys:
            if not KEY.fullmatch(key):
                raise errors.JujuError(
                    f'key "{key}" must start and end with lowercase alphanumeric, and contain '
                    "only lowercase alphanumeric and hyphens"
                )
        if keys[0] in RESERVED:
            raise errors.JujuError(f'cannot set reserved action key "{keys[0]}"')
        place = call.context.results
        for key in keys[:-1]:
            if not isinstance(place.get(key), dict):
                place[key] = {}
            place = place[key]
        place[keys[-1]] = value


@toolkit.tool("action-fail", needs_task=True)
def action_fail(call: toolkit.Call) -> None:
    """Fail the action with a message."""
    text = " ".join(call.words)
    call.context.failure = text or "action failed without reason given, check action for errors"


@toolkit.tool("action-log", needs_task=True)
def action_log(call: toolkit.Call) -> None:
    """Record a progress message immediately."""
    with call.context.state.store.transaction(quiet=True):
        call.context.log_action(" ".join(call.words))
    call.services.notify_waiters()
