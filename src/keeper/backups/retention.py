"""Deletes the backups that the retention policy no longer keeps."""

from __future__ import annotations

import logging
import math
import time
from typing import TYPE_CHECKING

from backup.catalog.listing import Listing
from backup.catalog.repository import Catalog
from backup.remote import error_map
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from keeper.host import Clock


log = logging.getLogger("etcd-keeper")

_MIN_TIME_LIMIT = 10.0  # seconds that pruning may take, however short the backup interval is
_UNREADABLE_GRACE = 86400.0  # seconds for which an unreadable manifest blocks archive pruning
_MAX_LOCKED = 3  # consecutive locked backups after which pruning stops
# The number of backups that are deleted one at a time before batches are used. With object lock,
# usually only one more lock has expired since the last pruning, so a batch would fail.
_SINGLE_DELETES = 2
_BATCH_SIZE = 50  # backups per batch; kept small because the next backup waits for the batch


class UnreadableManifests:
    """Tracks backups whose manifests cannot be read.

    Such a backup may be the base that old segments are replayed onto. Pruning of the archive
    therefore waits for a day, in case the manifest becomes readable again.
    """

    def __init__(self) -> None:
        self._since: dict[str, float] = {}  # backup ID to monotonic time first seen unreadable

    def blocking_id(self, ids: Iterable[str], now: float) -> str:
        """Record which backups have unreadable manifests, and return one that blocks pruning.

        A backup blocks pruning of the archive for `_UNREADABLE_GRACE` seconds after it is first
        seen to be unreadable. Return its ID, or "" if no backup blocks pruning. `now` is on the
        monotonic clock.
        """
        self._since = {each: self._since.get(each, now) for each in ids}
        return min(
            (i for i, since in self._since.items() if now - since < _UNREADABLE_GRACE), default=""
        )


def delete_backups(
    catalog: Catalog,
    listing: Listing,
    expired: Collection[str],
    every: float = 0.0,
    clock: Clock = time,
) -> tuple[set[str], str]:
    """Delete backups, oldest first.

    A backup that the store has locked is skipped. That is not an error. `every` is the backup
    interval in seconds, or 0 for no time limit. There may be years of backups to delete, so the
    call stops after a quarter of the interval.

    Returns:
        The IDs of the deleted backups, and the error message if the remote does not permit
        deletion, otherwise "".

    Raises:
        RemoteError: the remote fails for another reason.
    """
    removed: set[str] = set()
    locked = 0
    deadline = clock.monotonic() + (max(every / 4, _MIN_TIME_LIMIT) if every else math.inf)
    waiting = [m for m in listing.manifests[::-1] if m.id in expired]
    batching = True
    for next_index, manifest in enumerate(waiting, 1):
        if manifest.id in removed:
            continue
        if clock.monotonic() > deadline:
            left = len(expired) - len(removed)
            log.info("%d more expired backups will be deleted after the next backup", left)
            break
        try:
            catalog.delete(manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.LOCKED:
                log.info("The expired backup %s is still locked: %s", manifest.id, error)
                locked += 1
                if locked == _MAX_LOCKED:
                    break
                continue
            if error.protected:
                return removed, str(error)
            raise
        locked = 0
        gone = {manifest.id}
        others = waiting[next_index : next_index + _BATCH_SIZE]
        if batching and len(removed) + 1 >= _SINGLE_DELETES and len(others) > 1:
            gone |= catalog.delete_all(others, listing.authentic)
            # If the batch left a backup undeleted, delete one backup at a time from now on,
            # because only a single delete reports why it failed.
            batching = len(gone) > len(others)
        removed |= gone
        for each in sorted(gone):
            log.info("Deleted backup %s, which had expired under backup-retention", each)
    return removed, ""
