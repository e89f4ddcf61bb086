"""The copy of proven backups, and of the archive of changes, on a second remote.

It is made beside everything else the keeper does.

A round runs in a thread of its own, so that a remote that hangs holds up no backup, and what fails
here is told and tried again, and fails nothing else. Two units that take turns in the middle of a
round store the same objects under the same names.
"""

from __future__ import annotations

import dataclasses
import logging
import shutil
import threading
import time
from typing import TYPE_CHECKING, Any

from backup import keeper_files, schedule, secondary
from backup.catalog import compression
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr import archive
from backup.pitr.recovery_points import Moments
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.secondary import Changes
from keeper.backups import retention
from keeper.backups.retention import Unread

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable


log = logging.getLogger("etcd-keeper")

_LOOK = 600.0  # seconds between two looks at what the copy has
_MARGIN = 64 << 20  # bytes to leave free on the disk
_DAMAGED = 21600.0  # seconds until a backup that was damaged is tried again
_END = 5.0  # seconds that a round may take to end with the keeper


@dataclasses.dataclass(frozen=True)
class Order:
    """What a round works on.

    Attributes:
        config: what the charm told the keeper.
        first: what is on the remote that backups go to.
        retention: which backups stay, on either remote.
        cluster: etcd's ID.
        holds: this unit takes the backups, and copies them; the others only look.
    """

    config: keeper_files.Config
    first: Listing
    retention: schedule.Retention
    cluster: int
    holds: bool


class Copying:
    """The copy as this unit saw it last, and the round that is under way."""

    def __init__(self, cache: pathlib.Path) -> None:
        """Begin with nothing known.

        Args:
            cache: a directory for the manifests of the copy.
        """
        self._cache = cache
        self._thread: threading.Thread | None = None
        self._seen = ("", "", False)
        self._next = 0.0
        self._failures = 0
        self._more = False
        self._damaged: dict[str, tuple[float, str]] = {}  # when, and what was said
        self._unread = Unread()
        self._told: dict[str, Any] = {}

    def follow(self, order: Order, now: float) -> dict[str, Any]:
        """Begin a round where one is due; answers the fields of `keeper_files.Status` on it."""
        if not order.config.copy:
            self._next = 0.0
            return _told()
        if self._thread is None or not self._thread.is_alive():
            proven = order.first.guarded.id if order.first.guarded else ""
            seen = (order.config.mark, proven, order.holds)
            if seen[0] != self._seen[0]:
                self._failures, self._next = 0, 0.0
            news = seen != self._seen and not self._failures
            if news or not 0 < self._next - now < 2 * _LOOK:
                self._seen = seen
                self._thread = threading.Thread(target=self._round, args=(order,), daemon=True)
                self._thread.start()
        return self._told

    def close(self) -> None:
        """Wait a while for the round that is under way."""
        if self._thread is not None:
            self._thread.join(_END)

    def _round(self, order: Order) -> None:
        """Look, and as the holder copy a part or remove what is not kept."""
        try:
            self._told = self._work(order)
        except (RemoteError, OSError) as error:
            log.warning("the copy of the backups: %s", error)
            self._fail(order, str(error))
        except Exception as error:  # nobody else would tell
            log.exception("unexpected")
            self._fail(order, f"copying failed ({error!r}): see `journalctl -u etcd-keeper`")
        else:
            self._failures = 0
            self._next = time.time() + (0.0 if self._more else _LOOK)

    def _fail(self, order: Order, sentence: str) -> None:
        self._failures += 1
        self._next = schedule.retry(time.time(), self._failures, order.config.interval)
        self._told = {**_told(), **self._told, "copy_error": sentence}

    def _work(self, order: Order) -> dict[str, Any]:
        remote = order.config.copy_root()
        if remote is None:
            return _told()
        catalog = order.config.catalog(remote, self._cache)
        there = catalog.read()
        if order.holds:
            there = self._mend(order, catalog, there)
        sealed = bool(order.config.seals())
        lacks = secondary.missing(order.first, there, order.retention, time.time(), sealed)
        damaged = self._left_alone(lacks)
        missing = tuple(manifest for manifest in lacks if manifest.id not in damaged)
        if missing and order.holds:
            self._bring(order, remote, missing[0])
            there, missing = catalog.read(), missing[1:]  # in their order, as retention needs them
        self._more, reached = order.holds and bool(missing), 0.0
        if order.holds and not missing:
            # Also where nothing is archived any more: what was stays as long as on the first.
            waits, awaited = retention.waits(order.config), self._unread.awaited(there.unread)
            stay = waits or bool(awaited)
            changes, copied, reached = _follow_changes(order, remote, there, stay)
            there = dataclasses.replace(there, needed=changes.needed | order.first.needed)
            self._more = 0 < copied < len(changes.missing)
            doomed = frozenset[str]() if waits else there.doomed(order.retention, time.time())
            removed, _ = retention.remove(catalog, there, doomed)
            catalog.sweep(there.leftovers)
            there = there.without(removed)
        newest = there.newest
        at = there.at(newest) if newest else 0.0
        told = _told(len(there.manifests), at, len(missing) + len(damaged), reached)
        return {**told, "copy_error": next(iter(damaged.values()), "")}

    def _left_alone(self, lacks: Iterable[Manifest]) -> dict[str, str]:
        """Those that were found damaged, and what was said: the others do not wait for them."""
        since, found = time.time() - _DAMAGED, self._damaged
        return {m.id: found[m.id][1] for m in lacks if m.id in found and found[m.id][0] > since}

    def _bring(self, order: Order, remote: rclone.Remote, manifest: Manifest) -> None:
        """Copy one backup.

        Raises:
            rclone_errors.RemoteError: as for `_copy`.
        """
        try:
            _copy(order, remote, manifest)
        except RemoteError as error:
            if error.kind is error_map.Kind.CORRUPT:
                self._damaged[manifest.id] = time.time(), str(error)
            raise

    def _mend(self, order: Order, catalog: Catalog, there: Listing) -> Listing:
        """Make the folder this application's where it is nobody's, and pin what is pinned.

        A pin that the remote does not let go holds until it does.

        Raises:
            rclone_errors.RemoteError: it is another application's, or cannot be written to.
        """
        claimant = order.config.claimant
        refused = claimant.refused(there, order.config.folder, order.cluster)
        if refused:
            raise RemoteError(error_map.Kind.CONFIG, refused)
        owner = claimant.owner(order.cluster)
        if order.config.application and there.owner != owner:
            catalog.remote.check()  # which makes a bucket that is not there
            catalog.claim(owner)
        pins = dict(there.pins)
        for wanted in {m.id for m in there.manifests} & {m.id for m in order.first.manifests}:
            pin = order.first.pins.get(wanted)
            with error_map.held():
                if pin and pins.get(wanted) != pin:
                    catalog.pin(wanted, pin)
                    pins[wanted] = pin
                elif not pin and wanted in pins:
                    catalog.unpin(wanted)
                    del pins[wanted]
        return dataclasses.replace(there, pins=pins)


def _copy(order: Order, remote: rclone.Remote, manifest: Manifest) -> None:
    """Bring one backup over, as it is stored.

    Raises:
        rclone_errors.RemoteError: it could not be had or stored; the copy is as it was.
    """
    config, folder = order.config, order.config.own_workdir / "copy"
    pace = schedule.pace(manifest.stored_size, config.interval).moved
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        _refuse_full(folder, manifest.stored_size, manifest.id)
        path = folder / manifest.file
        config.catalog(config.root().paced(pace)).get(manifest, path)
        found = compression.digest(path)
        if (found.size, found.sha256) != (manifest.stored_size, manifest.stored_sha256):
            raise RemoteError(
                error_map.Kind.CORRUPT,
                f"{manifest.id} is damaged where it is to be copied from",
            )
        catalog = config.catalog(remote.paced(pace))
        catalog.publish(manifest, path)
        if pin := order.first.pins.get(manifest.id):
            catalog.pin(manifest.id, pin)
        log.info("%s copied to %s", manifest.id, catalog.remote.words)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _follow_changes(
    order: Order, remote: rclone.Remote, there: Listing, stay: bool
) -> tuple[Changes, int, float]:
    """Bring some of the archive's segments over, and remove those that are too old there.

    None goes where they `stay`: a restore fetches them, or a backup from which they may lead on
    cannot be read now.

    Returns:
        What there was to do, how many segments were copied, and when the newest change was
        recorded that the copy has, seconds since the epoch.

    Raises:
        rclone_errors.RemoteError: a remote cannot be read, or does not take them.
    """
    config, folder = order.config, order.config.own_workdir / "copy"
    root, keys = config.root(), config.seals()
    copy = archive.Archive(remote, config.folder, keys=keys)
    recorded, have = archive.Archive(root, config.folder, keys=keys).read(), copy.read()
    since = Moments(there, have).kept_since(config.archive_retention)
    changes = secondary.changes(recorded, have, there, since)
    copied: list[archive.Segment] = []
    for some in changes.next:
        size = sum(segment.size for segment in some)
        pace = schedule.pace(size, config.interval).moved
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            _refuse_full(folder, size, "the archive's changes")
            sound = archive.Archive(root.paced(pace), config.folder).get_sound(some, folder)
            if sound:
                archive.Archive(remote.paced(pace), config.folder).put_all(sound, folder)
            copied += sound
        finally:
            shutil.rmtree(folder, ignore_errors=True)
    if not stay:
        copy.delete(changes.old)
    mine = [s.ended for s in (*have, *copied) if s.cluster_id == order.cluster]
    return changes, len(copied), max(mine, default=0.0)


def _refuse_full(folder: pathlib.Path, size: int, what: str) -> None:
    """Raise an error where the disk has no room for so many bytes."""
    if shutil.disk_usage(folder).free < size + _MARGIN:
        raise RemoteError(error_map.Kind.FULL, f"the disk of this unit has no room to copy {what}")


def _told(
    count: int = 0, newest_at: float = 0.0, missing: int = 0, reached: float = 0.0
) -> dict[str, Any]:
    """The fields of `keeper_files.Status` on the copy."""
    return {
        "copies": count,
        "copied_at": newest_at,
        "uncopied": missing,
        "changes_copied_at": reached,
        "copy_error": "",
    }
