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
    from collections.abc import Callable, Collection, Iterator, Sequence

    from backup.catalog.manifest import Manifest
    from backup.pitr.recovery_points import RebuildPlan

_MAX_CHARM_KEYS = 100  # far more than the charm's elections and locks use


def in_plan(
    plan: RebuildPlan, paths: Sequence[pathlib.Path], in_base: Callable[[Collection[bytes]], bool]
) -> bool:
    """Return whether a plan, whose segments are in these files, gives a client's key.

    `in_base` is `in_file` for the plan's backup and revision, and takes the deleted keys. It needs
    a download, so it is called only if the segments and the manifest do not settle the question.
    """
    deleted = set[bytes]()
    for path in reversed(paths):
        changes = (each for record in segment.read(path) for each in record.changes)
        last_changes = {each.key: each for each in changes if each.revision <= plan.revision}
        deleted.update(key for key, change in last_changes.items() if change.deleted)
        if any(_is_client_key(key) for key in last_changes.keys() - deleted):
            return True
    if plan.revision >= plan.base.revision and _manifest_shows_key(plan.base, deleted):
        return True
    return in_base(deleted)


def _manifest_shows_key(base: Manifest, deleted: Collection[bytes]) -> bool:
    """Return whether a manifest shows that its backup has a client's key outside `deleted`."""
    if base.keys > len(deleted) + _MAX_CHARM_KEYS:
        return True
    if base.last_write is None or not base.last_write.digest:  # A delete has no digest.
        return False
    key = bytes.fromhex(base.last_write.key)
    return _is_client_key(key) and key not in deleted


def in_file(path: pathlib.Path, until: float = math.inf, deleted: Collection[bytes] = ()) -> bool:
    """Return whether a snapshot has a client's key at a revision, other than those in `deleted`.

    Raises:
        errors.SnapshotError: the file is damaged.
    """
    try:
        with bbolt.File(path) as file:
            present = _iter_present_keys(file, until)
            return any(_is_client_key(key) and key not in deleted for key in present)
    except ValueError as error:
        raise errors.SnapshotError(
            f"The snapshot is damaged: {error}. Nothing was changed"
        ) from error


def _iter_present_keys(file: bbolt.File, until: float) -> Iterator[bytes]:
    """Yield the keys that exist at a revision. A key may be repeated.

    The database has a row for each write, named by its revision. A delete's name has a suffix.
    """
    bucket = file.bucket(b"key")
    # The last row usually answers the caller's question, without a scan of the whole file.
    name, row = file.last(bucket) or (b"", b"")
    if len(name) == replay.ROW_KEY.size and _revision(name) <= until:
        yield events.key_of(row)
    last_deletes = {
        events.key_of(row): name
        for name, row in file.items(bucket)
        if len(name) > replay.ROW_KEY.size and _revision(name) <= until
    }
    for name, row in file.items(bucket):
        key = events.key_of(row)
        if _revision(name) <= until and name > last_deletes.get(key, b""):
            yield key


def _revision(row_name: bytes) -> int:
    return int.from_bytes(row_name[:8], "big")


def _is_client_key(key: bytes) -> bool:
    # The row that raises the revision in a restore has no key, and stays in later backups.
    return bool(key) and not key.startswith(CHARM_PREFIX.encode())
