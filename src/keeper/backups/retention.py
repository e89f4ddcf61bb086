"""What retention does not keep goes from the remote."""

from __future__ import annotations

import contextlib
import logging
import math
import pathlib
import time
from typing import TYPE_CHECKING

from backup import keeper_files, schedule
from backup.catalog.listing import Listing
from backup.catalog.repository import Catalog
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from etcd.datadir.root import Root

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable


log = logging.getLogger("etcd-keeper")

_RESTORE = 6 * 3600.0  # seconds that units may take to prepare the largest database on a slow way
_LEAST = 10.0  # seconds that a round may take, however often backups are taken
_UNREAD = 86400.0  # seconds that segments wait for a backup whose manifest cannot be read
_LOCKED = 3  # objects in a row that the store holds locked, after which the rest are left alone
_ALONE = 2  # backups that go one by one: where a store locks them, one comes free in each round
_TOGETHER = 50  # backups that go at once after those: the next backup may wait for that


class Unread:
    """Backups whose manifests cannot be read: archived changes may lead on from them."""

    def __init__(self) -> None:
        self._since: dict[str, float] = {}  # by id; monotonic

    def awaited(self, ids: Iterable[str]) -> str:
        """One of them that may be read again, "" for none: old changes stay until then."""
        now = time.monotonic()
        self._since = {each: self._since.get(each, now) for each in ids}
        return min((i for i, since in self._since.items() if now - since < _UNREAD), default="")


def retention(config: keeper_files.Config | None) -> schedule.Retention:
    """What stays; all of it while the setting cannot be read."""
    with contextlib.suppress(schedule.ScheduleError):
        if config:
            return schedule.Retention.parse(config.retention)
    return schedule.Retention()


def waits(config: keeper_files.Config) -> bool:
    """Whether a restore is under way: all units fetch what it is made from, each at its pace."""
    root = Root(pathlib.Path(config.workdir).parent)
    return root.is_preparing(_RESTORE)


def remove(
    catalog: Catalog,
    listing: Listing,
    doomed: Collection[str],
    every: float = 0.0,
) -> tuple[set[str], str]:
    """Remove backups; those that are gone, and why others stay where that is a lack of rights.

    What the store holds locked stays until it lets it go, which is no fault.

    Args:
        catalog: where they are.
        listing: what is there.
        doomed: ids of those to remove, the oldest first.
        every: seconds between two backups, 0 where none waits for this: there may be those of
            years, and what was not begun after a quarter of that stays until the next time.

    Raises:
        rclone_errors.RemoteError: the remote fails otherwise.
    """
    removed: set[str] = set()
    locked, until = 0, time.monotonic() + (max(every / 4, _LEAST) if every else math.inf)
    waiting, together = [m for m in listing.manifests[::-1] if m.id in doomed], True
    for behind, manifest in enumerate(waiting, 1):
        if manifest.id in removed:
            continue
        if time.monotonic() > until:
            log.info("%d more go after the next backup", len(doomed) - len(removed))
            break
        try:
            catalog.delete(manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.LOCKED:
                log.info("%s stays: %s", manifest.id, error)
                locked += 1
                if locked == _LOCKED:
                    break
                continue
            if error.stays:
                return removed, str(error)
            raise
        locked, gone = 0, {manifest.id}
        others = waiting[behind : behind + _TOGETHER]
        if together and len(removed) + 1 >= _ALONE and len(others) > 1:
            gone |= catalog.delete_all(others, listing.authentic)
            together = len(gone) > len(others)  # of one that stays, it tells why alone
        removed |= gone
        for each in sorted(gone):
            log.info("%s removed by backup-retention", each)
    return removed, ""
