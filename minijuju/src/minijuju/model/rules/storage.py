"""The rules for storage: parsing directives, and creating, attaching and detaching instances.

Storage in the pools `rootfs`, `tmpfs` and `loop` is on the machine's disk, and is lost with the
machine. Storage in any other pool, such as `lxd`, is a volume with a file system of its own, so it
outlives its unit.
"""

import re
import time
import uuid
lazy import pathlib

from minijuju.model import charm, errors, records
from minijuju.model.rules import relations
lazy from minijuju.model import store

MACHINE_POOLS = ("rootfs", "tmpfs", "loop")
DEFAULT_POOL = "rootfs"


def parse_directive(directive: str, meta: charm.StorageMeta) -> tuple[str, int, int]:
    """Parse a directive `[pool,][count,][size]` into the pool, the count and the size in MiB.

    A directive with a pool or a size but no count means at least one instance.
    """
    min_count = meta.min_count if meta.multiple else 1
    pool, count, size = DEFAULT_POOL, max(min_count, 1) if directive else min_count, meta.size
    for word in filter(None, directive.split(",")):
        if re.fullmatch(r"[0-9]+", word):
            count = int(word)
        elif re.fullmatch(r"[0-9.]+[MGTPE](i?B)?", word):
            size = charm.parse_size(word)
        elif re.fullmatch(r"[a-zA-Z][a-zA-Z0-9-]*", word):
            pool = word
        else:
            raise errors.JujuError(f'cannot parse storage directive "{directive}"')
    return pool, count, size


def check_directives(meta: charm.Meta, directives: dict[str, str]) -> None:
    """Raise `errors.JujuError` for a directive with an unknown name or a count out of range."""
    for name, directive in directives.items():
        declared = meta.storage.get(name)
        if declared is None:
            raise errors.JujuError(f'charm "{meta.name}" has no store called "{name}"')
        count = parse_directive(directive, declared)[1]
        max_count = declared.max_count
        if count < declared.min_count or (max_count is not None and count > max_count):
            raise errors.JujuError(
                f'charm "{meta.name}" store "{name}": {count} instances specified, '
                f"expected {declared.min_count}{'' if max_count is None else f' to {max_count}'}"
            )


def create_all(
    state: store.ModelState,
    unit: records.Unit,
    home: pathlib.Path,
    given: list[records.StorageInstance],
) -> None:
    """Give a new unit all the storage that its charm declares.

    Attach the existing instances in `given` first, and create new instances for the remainder.
    """
    meta = relations.application_meta(state, unit.application)
    directives = state.applications[unit.application].storage
    for instance in given:
        attach(state, unit, instance)
    for name, declared in meta.storage.items():
        pool, count, size = parse_directive(directives.get(name, ""), declared)
        have = sum(1 for instance in given if instance.name == name)
        for _ in range(count - have):
            create(state, unit, name, pool, size, home)


def create(
    state: store.ModelState,
    unit: records.Unit,
    name: str,
    pool: str,
    size: int,
    home: pathlib.Path,
) -> records.StorageInstance:
    """Create an instance, and start attaching it to a unit."""
    declared = relations.application_meta(state, unit.application).storage[name]
    number = state.model.next("storage")
    instance = records.StorageInstance(
        id=f"{name}/{number}", name=name, pool=pool, size=size, number=number, kind=declared.kind
    )
    if pool not in MACHINE_POOLS:
        instance.directory = str(home / "storage" / state.uuid / str(number))
    state.storage.add(instance.id, instance)
    _start_attaching(state, unit, instance, declared)
    return instance


def _start_attaching(
    state: store.ModelState,
    unit: records.Unit,
    instance: records.StorageInstance,
    declared: charm.StorageMeta,
) -> None:
    number = instance.id.rsplit("/", 1)[1]
    if not declared.location:
        place = f"{instance.name}/{number}"
        if state.behaviour.storage_by_uuid:
            place = str(uuid.uuid5(uuid.UUID(state.uuid), instance.id))
        location = f"/var/lib/juju/storage/{place}"
    elif declared.multiple:
        location = f"{declared.location}/{instance.name}/{number}"
    else:
        location = declared.location
    instance.owner, instance.machine, instance.location = unit.name, unit.machine, location
    instance.attachment, instance.since = "attaching", time.time()


def add(
    state: store.ModelState, unit: records.Unit, name: str, directive: str, home: pathlib.Path
) -> list[str]:
    """Add storage to an existing unit, as `add-storage` does, and return the new IDs."""
    declared = relations.application_meta(state, unit.application).storage.get(name)
    if declared is None:
        raise errors.JujuError(f'charm storage "{name}" not found')
    pool, count, size = parse_directive(directive, declared)
    if not directive or not re.search(r"(^|,)[0-9]+(,|$)", directive):
        count = 1
    have = sum(1 for instance in state.storage_of(unit.name) if instance.name == name)
    if declared.max_count is not None and have + count > declared.max_count:
        raise errors.JujuError(
            f'cannot add storage to unit {unit.name}: charm "{unit.application}" store "{name}": '
            f"at most {declared.max_count} instances supported, {have + count} specified"
        )
    inherited = state.applications[unit.application].storage.get(name, "")
    if inherited and not re.search("[a-zA-Z]", directive):
        pool = parse_directive(inherited, declared)[0]
    return [create(state, unit, name, pool, size, home).id for _ in range(count)]


def find_detached(state: store.ModelState, words: list[str]) -> list[records.StorageInstance]:
    """Return the instances with these IDs. Raise `errors.JujuError` unless all can be attached."""
    found: list[records.StorageInstance] = []
    for word in words:
        instance = find_instance(state, word)
        if instance.owner:
            raise errors.JujuError(
                f'cannot attach storage: storage {word} is attached to unit "{instance.owner}"'
            )
        if instance.life != records.ALIVE:
            raise errors.JujuError(f"storage {word} is not alive")
        found.append(instance)
    return found


def find_instance(state: store.ModelState, word: str) -> records.StorageInstance:
    """Return the instance with this ID, or raise `errors.JujuError`."""
    instance = state.storage.get(word)
    if instance is None:
        raise errors.JujuError(f'storage "{word}" not found')
    return instance


def attach(state: store.ModelState, unit: records.Unit, instance: records.StorageInstance) -> None:
    """Start attaching a detached instance to a unit."""
    declared = relations.application_meta(state, unit.application).storage.get(instance.name)
    if declared is None:
        raise errors.JujuError(
            f"cannot attach storage {instance.id} to unit {unit.name}: charm has no storage "
            f'"{instance.name}"'
        )
    have = sum(1 for other in state.storage_of(unit.name) if other.name == instance.name)
    if declared.max_count is not None and have >= declared.max_count:
        raise errors.JujuError(
            f"cannot attach storage {instance.id} to unit {unit.name}: at most "
            f"{declared.max_count} "
            "instances supported"
        )
    _start_attaching(state, unit, instance, declared)


def detach(
    state: store.ModelState, instance: records.StorageInstance, *, force: bool = False
) -> None:
    """Start detaching an instance from its unit, as `detach-storage` does."""
    if not instance.owner:
        return
    unit = state.units[instance.owner]
    if not instance.detachable and not state.behaviour.detaches_rootfs:
        raise errors.JujuError(
            f"cannot detach storage {instance.id}: storage is non-detachable (bound to machine "
            f"{instance.machine})"
        )
    declared = relations.application_meta(state, unit.application).storage.get(instance.name)
    if declared and not force and unit.life == records.ALIVE:
        have = sum(1 for other in state.storage_of(unit.name) if other.name == instance.name)
        if not declared.multiple:
            raise errors.JujuError(
                f"cannot detach storage {instance.id}: cannot detach, storage is singular"
            )
        if have - 1 < declared.min_count:
            raise errors.JujuError(
                f"cannot detach storage {instance.id}: would leave {have - 1} instances, which is "
                f"less than the minimum of {declared.min_count}"
            )
    instance.attachment = "detaching"


def remove(
    state: store.ModelState, instance: records.StorageInstance, *, force: bool = False
) -> None:
    """Remove an instance, as `remove-storage` does. An attached instance needs `force`."""
    if instance.owner and not force:
        raise errors.JujuError(
            f"failed to remove storage {instance.id}: storage is attached to unit "
            f'"{instance.owner}"'
        )
    if instance.owner:
        instance.remove_after_detach = True
        instance.attachment, instance.life = "detaching", records.DYING
        return
    instance.life = records.DEAD


def lose_attachments(state: store.ModelState) -> None:
    """Delete the attachments of all volumes without a hook, as `destroy-model` may."""
    if state.behaviour.destroy_model_loses_attachments:
        for instance in state.storage:
            instance.attachment_lost = instance.detachable and bool(instance.owner)


def mark_detached(state: store.ModelState, instance: records.StorageInstance) -> None:
    """Record that a storage instance is detached.

    Also mark it for deletion if its removal was requested, or if it cannot outlive its unit.
    """
    unit = state.units.get(instance.owner)
    destroy = instance.remove_after_detach or bool(unit and unit.destroy_storage)
    instance.owner = instance.machine = instance.location = instance.attachment = ""
    instance.since = time.time()
    if destroy or not instance.detachable:
        instance.life = records.DEAD


def removal_messages(state: store.ModelState, unit: records.Unit, *, destroy: bool) -> list[str]:
    """Return the lines that `remove-unit` prints about a unit's storage."""
    return [
        f"- will {'remove' if destroy or not instance.detachable else 'detach'} storage "
        f"{instance.id}"
        for instance in state.storage_of(unit.name)
    ]
