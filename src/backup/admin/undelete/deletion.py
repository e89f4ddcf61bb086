"""Finds the revision at which the deletion of a Kubernetes object began.

Kubernetes deletes a namespace in many writes. The first sets the namespace's deletion timestamp,
the following ones delete its contents, and the last deletes the namespace's key. Any object with a
finalizer or a grace period goes through the same first and last steps.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, NamedTuple

import errors
from backup.admin.undelete import kubernetes
from errors import BackupError
from etcd import proto
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Iterable

    from backup.pitr.history import SegmentChanges
    from etcd.client.api import Client
    from etcd.client.responses import KeyValue

# The search for a deleted key reads the key at earlier and earlier revisions. Each step skips as
# many revisions as the search has already covered, divided by this number.
_PROBE_RATIO = 100
_CLOCK_SKEW = 600.0  # seconds by which an API server's clock may be ahead of the archiver's


class Rewound(NamedTuple):
    """A Kubernetes object as it was just before its deletion began.

    `entry` is the object's last version without a deletion timestamp. `began` is the revision at
    which the deletion began, that is, the revision of the next write to the object.
    """

    entry: KeyValue
    began: int


def rewind(client: Client, entry: KeyValue) -> Rewound | None:
    """Return an object's last version from before it got a deletion timestamp.

    `entry` is a version that has the timestamp. Return None if etcd no longer has the history that
    is needed.
    """
    with contextlib.suppress(errors.CompactedError):
        while entry.version > 1:
            earlier = bulk.get(client.transport, entry.key, entry.mod_revision - 1)
            if earlier is None:
                break
            if not kubernetes.deleted_at(earlier.value):
                return Rewound(earlier, entry.mod_revision)
            entry = earlier
    return None


def find_in_cluster(client: Client, key: bytes) -> int:
    """Return the revision at which a key's latest deletion began, or 0 if it is not found.

    This reads the key at earlier and earlier revisions. The steps grow, so it can miss a key that
    existed for less than a hundredth of the revisions since its deletion.

    Raises:
        BackupError: the object is encrypted.
    """
    current = bulk.get(client.transport, key)
    newest = absent = current.create_revision - 1 if current else client.revision()
    with contextlib.suppress(errors.CompactedError):
        while absent > 1:
            probe = max(absent - 1 - (newest - absent) // _PROBE_RATIO, 1)
            if entry := bulk.get(client.transport, key, probe):
                return _find_start(client, entry, probe, absent)
            absent = probe
    return 0


def _find_start(client: Client, entry: KeyValue, present: int, absent: int) -> int:
    """Return the revision at which a key's deletion began, or 0 if that revision is compacted.

    `entry` is the key as it was at revision `present`. The key no longer exists at the later
    revision `absent`.
    """
    while absent - present > 1:
        middle = (present + absent) // 2
        if found := bulk.get(client.transport, entry.key, middle):
            present = middle
            entry = found
        else:
            absent = middle
    _check_readable(entry.value)
    if not kubernetes.deleted_at(entry.value):
        return absent  # the key was deleted directly in etcd
    rewound = rewind(client, entry)
    return rewound.began if rewound else 0


def find_in_archive(segments: Iterable[SegmentChanges]) -> int:
    """Return the revision at which a key's latest deletion began, or 0 if it is not found.

    `segments` is the key's history, newest first.

    Raises:
        BackupError: the object is encrypted.
    """
    began = requested = 0
    for segment, changes in segments:
        if segment.ended < requested - _CLOCK_SKEW:
            # This segment ended before the deletion was requested, so stop. Reading on to the
            # object's previous version could mean reading months of the archive.
            break
        for change in reversed(changes):
            if began:
                value = proto.parse(proto.KeyValue, change.row).value
                _check_readable(value)
                if not (requested := kubernetes.deleted_at(value)):
                    return began
            if began or change.deleted:
                began = change.revision
    return began


def _check_readable(value: bytes) -> None:
    if kubernetes.is_encrypted(value):
        raise BackupError(
            "Cannot tell when the deletion began, because the namespace object is encrypted. Give "
            "a time or a revision from before the deletion. Nothing was changed"
        )
