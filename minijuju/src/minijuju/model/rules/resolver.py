"""Decide what a unit's agent does next. `next_operation` is a pure function.

As in Juju's resolver (`worker/uniter/resolver.go`), events are never queued. The agent compares
the state that it has already delivered (`records.AgentState`) with the controller's current state
(`Remote`), and acts on the first difference, in Juju's order. So a change that was undone is never
delivered, and two changes to the same value are delivered as one.
"""

import dataclasses
import random
lazy from collections.abc import Iterator, Mapping, Sequence

from minijuju.model import records


@dataclasses.dataclass(frozen=True)
class RemoteRelation:
    """The current state of a relation, as one unit sees it."""

    id: int
    endpoint: str
    remote_app: str
    peer: bool = False
    implicit: bool = False
    endpoint_known: bool = True
    """Whether the charm revision that the unit runs has this endpoint."""
    alive: bool = True
    """False if the relation is dying or suspended. Units leave it in both cases."""
    members: Mapping[str, int] = dataclasses.field(default_factory=dict)
    """The databag version of each remote unit in scope. For peers, these are the other units."""
    app_version: int = 0
    in_scope: bool = False
    runs_departed: bool = True
    """Whether `relation-departed` runs. If not, removed units stay until the agent restarts."""


@dataclasses.dataclass(frozen=True)
class Remote:
    """The controller's state that determines a unit's next operation."""

    dying: bool = False
    application_dying: bool = False
    leader: bool = False
    leader_settings_version: int | None = None
    """The version of the leader settings, or None if this Juju version has none."""
    resolved: str = ""
    upgrade: bool = False
    force_upgrade: bool = False
    config_hash: str = ""
    trust_hash: str = ""
    address_hash: str = ""
    relations: Mapping[int, RemoteRelation] = dataclasses.field(default_factory=dict)
    storage: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """The state of each storage ID: `attaching`, `attached`, `detaching` or `lost`."""
    secrets: Sequence[records.Hook] = ()
    """The secret hooks that are due, in order."""
    task: str = ""
    """The ID of the next pending task, or ""."""
    command: bool = False
    """Whether a `juju-exec` call from inside the machine is waiting."""
    subordinates: bool = False
    rebooted: bool = False
    retry_due: bool = False
    update_due: bool = False


@dataclasses.dataclass(frozen=True)
class Operation:
    """The next step of an agent.

    `kind` is one of:

    - `deploy` or `upgrade`: copy the charm's files to the unit.
    - `hook`: run a hook.
    - `skip`: treat a failed hook as done.
    - `task` or `command`: run a task, or a `juju-exec` call from inside the machine.
    - `enter` or `leave`: enter or leave a relation's scope without running a hook.
    - `resign`: record the loss of leadership.
    - `dead`: remove the unit.
    """

    kind: str
    hook: records.Hook | None = None
    task: str = ""
    relation: int | None = None


def next_operation(
    local: records.AgentState, remote: Remote, name: str, shuffle: random.Random | None = None
) -> Operation | None:
    """Return the next operation of the unit `name`, or None if there is nothing to do."""
    order = list(remote.relations.values())
    (shuffle or random).shuffle(order)
    steps = (
        _setup_operations(local, remote),
        _relation_created_operations(local, remote, order),
        _leadership_operations(local, remote),
        _secret_operations(local, remote),
        _task_operations(local, remote),
        _storage_operations(local, remote),
        _unfinished_hook_operations(local, remote),
        _lifecycle_operations(local, remote, order, name),
    )
    for step in steps:
        operation = next(step, None)
        if operation is not None:
            return None if operation is _WAIT else operation
    return None


_WAIT = Operation("wait")


def _hook(name: str) -> Operation:
    return Operation("hook", records.Hook(name))


def _relation_hook(
    relation: RemoteRelation, kind: str, unit: str, departing: str = ""
) -> Operation:
    hook = records.Hook(
        f"{relation.endpoint}-relation-{kind}",
        relation=relation.id,
        remote_unit=unit,
        remote_app=relation.remote_app,
        departing=departing,
    )
    return Operation("hook", hook)


def _is_ready(local: records.AgentState, remote: Remote) -> bool:
    """Return whether the unit is installed, has no hook in progress, and is not dying."""
    return local.installed and local.hook is None and not remote.dying


def _setup_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    if remote.rebooted and local.hook is None and local.started and not local.stopped:
        yield _hook("start")
    if not local.deployed and not remote.dying:
        yield Operation("deploy")


def _relation_created_operations(
    local: records.AgentState, remote: Remote, order: Sequence[RemoteRelation]
) -> Iterator[Operation]:
    if not _is_ready(local, remote):
        return
    for relation in order:
        if relation.id in local.relations or not (relation.alive and relation.endpoint_known):
            continue
        if relation.implicit:
            if not relation.in_scope:
                yield Operation("enter", relation=relation.id)
            continue
        yield _relation_hook(relation, "created", "")


def _leadership_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    if local.leader and not remote.leader:
        yield Operation("resign")
    if not _is_ready(local, remote):
        return
    if remote.leader and not local.leader:
        yield _hook("leader-elected")
    if not remote.leader and remote.leader_settings_version != local.leader_settings_version:
        yield _hook("leader-settings-changed")


def _secret_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    if _is_ready(local, remote):
        for hook in remote.secrets:
            yield Operation("hook", hook)


def _task_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    # Actions and commands normally wait until `install` has run. Juju also allows them before
    # `install` if a `storage-attached` hook has already run.
    begun = local.installed or bool(local.storage)
    idle = begun and local.hook is None and not local.removed
    failed = local.hook is not None and local.step == "pending"
    if idle or failed:
        if remote.task:
            yield Operation("task", task=remote.task)
        if remote.command:
            yield Operation("command")


def _storage_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    if local.hook is not None:
        return
    for storage_id in local.storage:
        attachment = remote.storage.get(storage_id)
        if attachment == "detaching" or (remote.dying and attachment != "lost"):
            yield _storage_hook(storage_id, "detaching")
    if remote.dying:
        return
    for storage_id, attachment in sorted(remote.storage.items()):
        if attachment == "attached" and storage_id not in local.storage:
            yield _storage_hook(storage_id, "attached")
    if not local.installed and set(remote.storage) - set(local.storage):
        yield _WAIT


def _storage_hook(storage_id: str, kind: str) -> Operation:
    name = storage_id.rsplit("/", 1)[0]
    return Operation("hook", records.Hook(f"{name}-storage-{kind}", storage=storage_id))


def _unfinished_hook_operations(local: records.AgentState, remote: Remote) -> Iterator[Operation]:
    if local.hook is None:
        return
    if local.step == "queued":
        yield Operation("hook", local.hook)
    if remote.upgrade and remote.force_upgrade:
        yield Operation("upgrade")
    if remote.resolved == "no-retry":
        yield Operation("skip", local.hook)
    if remote.resolved == "retry" or remote.retry_due:
        yield Operation("hook", local.hook)
    yield _WAIT


def _lifecycle_operations(
    local: records.AgentState, remote: Remote, order: Sequence[RemoteRelation], name: str
) -> Iterator[Operation]:
    if remote.dying:
        yield from _all_relation_operations(local, remote, order, name)
        if local.started and not local.stopped:
            yield _hook("stop")
        if local.installed and not local.removed:
            yield _hook("remove")
        if not remote.subordinates:
            yield Operation("dead")
        return
    if not local.installed:
        yield _hook("install")
    if remote.upgrade:
        yield Operation("upgrade")
    seen = (local.config_hash, local.trust_hash, local.address_hash)
    if seen != (remote.config_hash, remote.trust_hash, remote.address_hash):
        yield _hook("config-changed")
    yield from _all_relation_operations(local, remote, order, name)
    if remote.update_due:
        yield _hook("update-status")


def _all_relation_operations(
    local: records.AgentState, remote: Remote, order: Sequence[RemoteRelation], name: str
) -> Iterator[Operation]:
    for relation in order:
        if relation.in_scope and not relation.alive and relation.id not in local.relations:
            yield Operation("leave", relation=relation.id)
    pairs = [(local.relations[each.id], each) for each in order if each.id in local.relations]
    for delivered, relation in sorted(pairs, key=lambda pair: _relation_rank(*pair)):
        yield from _relation_operations(delivered, remote, relation, name)


def _relation_rank(
    delivered: records.LocalRelation, relation: RemoteRelation
) -> tuple[bool, bool]:
    """Return a sort key that puts peer relations last, unless their `changed` must run next."""
    return not delivered.changed_pending, relation.peer and not delivered.reloaded


def _relation_operations(
    delivered: records.LocalRelation, remote: Remote, relation: RemoteRelation, name: str
) -> Iterator[Operation]:
    leaving = remote.dying or not relation.alive
    members = {} if leaving else relation.members
    if delivered.changed_pending:
        yield _relation_hook(relation, "changed", delivered.changed_pending)
    runs_departed = leaving or relation.runs_departed
    for unit in sorted(set(delivered.members) - set(members)) if runs_departed else ():
        own = remote.dying or remote.application_dying
        yield _relation_hook(relation, "departed", unit, departing=name if own else unit)
    if leaving:
        if delivered.reloaded:
            yield _relation_hook(dataclasses.replace(relation, remote_app=""), "broken", "")
        elif not relation.peer:
            yield _relation_hook(relation, "broken", "")
        return
    if relation.app_version != delivered.app_version:
        yield _relation_hook(relation, "changed", "")
    for unit in sorted(set(members) - set(delivered.members)):
        yield _relation_hook(relation, "joined", unit)
    for unit in sorted(members):
        if members[unit] != delivered.members[unit]:
            yield _relation_hook(relation, "changed", unit)


_FLAGS = {
    "install": {"installed": True},
    "start": {"started": True, "stopped": False},
    "stop": {"stopped": True},
    "remove": {"removed": True},
    "leader-elected": {"leader": True},
}
"""The flags of `records.AgentState` that each hook sets when it succeeds."""


def commit(local: records.AgentState, hook: records.Hook, remote: Remote) -> None:
    """Update the agent's state, `local`, after a hook has succeeded.

    `remote` is the controller's state that caused the hook to run. The parts that the hook
    delivered are copied to `local`, so that the hook does not run again for the same change.
    """
    local.hook, local.step = None, ""
    name = hook.kind
    for flag, value in _FLAGS.get(name, {}).items():
        setattr(local, flag, value)
    if hook.relation is not None:
        _commit_relation(local, hook, remote)
    elif name == "storage-attached":
        local.storage.append(hook.storage)
    elif name == "storage-detaching" and hook.storage in local.storage:
        local.storage.remove(hook.storage)
    elif name == "leader-settings-changed":
        local.leader_settings_version = remote.leader_settings_version
    elif name == "upgrade-charm":
        local.hook, local.step = records.Hook("config-changed"), "queued"
    elif name == "config-changed":
        local.config_hash, local.trust_hash = remote.config_hash, remote.trust_hash
        local.address_hash = remote.address_hash
        if not local.started and not remote.dying:
            local.hook, local.step = records.Hook("start"), "queued"
    elif hook.secret and hook.secret_revision is not None:
        _commit_secret(local, hook.name, hook.secret, hook.secret_revision)


def _commit_secret(local: records.AgentState, name: str, secret: str, revision: int) -> None:
    if name == "secret-changed":
        local.secrets_seen[secret] = revision
    elif name == "secret-remove":
        delivered = local.secrets_obsolete.setdefault(secret, [])
        if revision not in delivered:
            delivered.append(revision)


def _commit_relation(local: records.AgentState, hook: records.Hook, remote: Remote) -> None:
    assert hook.relation is not None
    seen = remote.relations.get(hook.relation)
    kind = hook.kind.removeprefix("relation-")
    if kind == "created":
        local.relations[hook.relation] = records.LocalRelation()
        return
    delivered = local.relations.get(hook.relation)
    if delivered is None:
        return
    if kind == "broken":
        del local.relations[hook.relation]
    elif kind == "departed":
        delivered.members.pop(hook.remote_unit, None)
        delivered.changed_pending = ""
    elif kind == "joined":
        delivered.members[hook.remote_unit] = seen.members.get(hook.remote_unit, 0) if seen else 0
        delivered.changed_pending = hook.remote_unit
    elif hook.remote_unit:
        delivered.changed_pending = ""
        if seen and hook.remote_unit in seen.members:
            delivered.members[hook.remote_unit] = seen.members[hook.remote_unit]
    elif seen:
        delivered.app_version = seen.app_version
