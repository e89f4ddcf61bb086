"""Finds out whether data that is to be restored has any key of a client."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import errors
from cluster.access.model import CHARM_PREFIX
from etcd.changelog import events, replay, segment
from etcd.storage import bbolt

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Collection, Sequence

    from backup.pitr.recovery_points import RebuildPlan

_MAX_CHARM_KEYS = 100  # far more than the charm's elections and locks use


def in_plan(
    plan: RebuildPlan, paths: Sequence[pathlib.Path], fetch_base: Callable[[], pathlib.Path]
) -> bool:
    """Return whether a plan, whose segments are in these files, gives a client's key.

    `fetch_base` downloads the backup. It is called only if the segments and the manifest do not
    settle the question.
    """
    deleted = set[bytes]()
    for path in reversed(paths):
        changes = (each for record in segment.read(path) for each in record.changes)
        last = {c.key: c.deleted for c in changes if c.revision <= plan.revision}
        deleted.update(key for key, is_deleted in last.items() if is_deleted)
        if any(_counts(key, deleted) for key in last):
            return True
    base = plan.base
    if plan.revision >= base.revision:
        write = base.last_write
        put = write and write.digest and _counts(bytes.fromhex(write.key), deleted)
        if put or base.keys > len(deleted) + _MAX_CHARM_KEYS:
            return True
    return in_file(fetch_base(), plan.revision, deleted)


def in_file(path: pathlib.Path, until: float = math.inf, deleted: Collection[bytes] = ()) -> bool:
    """Return whether a snapshot has a client's key at a revision, other than those in `deleted`.

    Raises:
        errors.SnapshotError: the file is damaged.
    """
    try:
        with bbolt.File(path) as file:
            bucket = file.bucket(b"key")
            # Rows are named by their revision. The name of a deletion has a suffix.
            name, row = file.last(bucket) or (b"", b"")
            is_put = len(name) == replay.ROW_KEY.size and _revision(name) <= until
            if is_put and _counts(events.key_of(row), deleted):
                return True
            deleted_at = {
                events.key_of(row): name
                for name, row in file.items(bucket)
                if len(name) > replay.ROW_KEY.size and _revision(name) <= until
            }
            return any(
                name > deleted_at.get(key := events.key_of(row), b"") and _counts(key, deleted)
                for name, row in file.items(bucket)
                if _revision(name) <= until
            )
    except ValueError as error:
        raise errors.SnapshotError(
            f"The snapshot is damaged: {error}. Nothing was changed"
        ) from error


def _revision(row_name: bytes) -> int:
    return int.from_bytes(row_name[:8], "big")


def _counts(key: bytes, deleted: Collection[bytes]) -> bool:
    return key not in deleted and not key.startswith(CHARM_PREFIX.encode())
