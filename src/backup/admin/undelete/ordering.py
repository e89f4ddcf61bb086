"""The order in which keys are written, so that Kubernetes neither deletes nor replaces them.

The garbage collector deletes an object whose owner does not exist, so owners come first. An owner
is normally older than its dependents. The order of creation therefore works for all keys, even if
their values are encrypted. Readable owner references correct it for adopted objects.

Two more rules apply to the contents of a namespace that is itself being restored:

- The namespace object comes last. Until it exists, the API server lets no controller create
  anything in the namespace. Otherwise a Deployment's controller would create a new ReplicaSet with
  the same name as the ReplicaSet that is about to be restored.
- The contents come in waves with a pause in between: objects without owners, then their
  dependents, and so on. The garbage collector remembers the UIDs of deleted owners, and watches
  each resource separately. If it saw a Pod before the Pod's ReplicaSet, it would check that
  ReplicaSet, remember that its Deployment was deleted, and delete the ReplicaSet again.

Encrypted objects share one wave, because their owners are unknown. Any of them may own the next
one, so this wave has a short pause wherever the resource changes. Objects of the same resource
need none: one watch delivers them in order.

If the namespace still exists, there are no pauses. They would only give the controllers time to
create replacements for the dependents.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

_MAX_DEPTH = 6  # levels of ownership that are followed; this also ends a cycle of owners
# Objects are written in numbered groups, called waves. This wave is for objects whose chain of
# owners cannot be read.
_OPAQUE_WAVE = _MAX_DEPTH + 1
_NAMESPACE_WAVE = _OPAQUE_WAVE + 1
_WAVE_PAUSE = 2.0  # seconds
_RESOURCE_PAUSE = 0.25  # seconds; shorter, because nearly every encrypted object may need it


class WritePosition(NamedTuple):
    """The place of a key in the order of writing.

    Attributes:
        wave: the number of the group of keys that this key is written with. There is a pause
            between two groups.
        revision: the creation revision of the key, or of its newest owner if that is later.
        depth: the length of the key's chain of owners, counting only owners that are restored too.
    """

    wave: int
    revision: int
    depth: int = 0


class StoredObject(NamedTuple):
    """A Kubernetes object that is to be restored.

    Attributes:
        created: its creation revision.
        uid: its UID, or "" if the value is encrypted.
        owners: the UIDs of its owners.
        namespace: the namespace that it is in, or b"".
        defines: the name of the namespace if this is a namespace object, otherwise b"".
    """

    created: int
    uid: str = ""
    owners: tuple[str, ...] = ()
    namespace: bytes = b""
    defines: bytes = b""


def assign_positions(objects: Sequence[StoredObject]) -> list[WritePosition]:
    """Return each object's place in the order in which the objects are written back to etcd."""
    by_uid = {each.uid: each for each in objects if each.uid}
    owner_uids = {uid for each in objects for uid in each.owners}
    # A namespace object is normally written last, but not if it owns other restored objects.
    held_back = {each.defines for each in objects if each.defines and each.uid not in owner_uids}
    any_encrypted = any(not each.uid for each in objects)
    known: dict[tuple[StoredObject, int], WritePosition] = {}

    def locate(item: StoredObject, levels: int) -> WritePosition:
        if (item, levels) not in known:
            owners = [locate(by_uid[u], levels - 1) for u in item.owners if levels and u in by_uid]
            depth = max((owner.depth + 1 for owner in owners), default=0)
            wave = max((owner.wave for owner in owners), default=0)
            if item.defines in held_back:
                wave = _NAMESPACE_WAVE
            elif item.namespace in held_back:
                opaque = not item.uid or (any_encrypted and len(owners) < len(item.owners))
                wave = _OPAQUE_WAVE if opaque else max(wave, depth)
            revision = max([item.created, *(owner.revision for owner in owners)])
            known[item, levels] = WritePosition(wave, revision, depth)
        return known[item, levels]

    return [locate(each, _MAX_DEPTH) for each in objects]


def choose_pause(previous_wave: int, previous_key: bytes, wave: int, key: bytes) -> float:
    """Return how many seconds to wait between writing one key and the next."""
    if wave != previous_wave:
        return _WAVE_PAUSE
    # Each key of this wave ends in /NAMESPACE/NAME.
    if wave == _OPAQUE_WAVE and key.rsplit(b"/", 2)[0] != previous_key.rsplit(b"/", 2)[0]:
        return _RESOURCE_PAUSE
    return 0.0
