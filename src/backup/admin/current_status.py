"""Checks for `health` what the remote holds now. See `backup.continuity.promise`.

The secondary remote is not read. A restore reads it too, so it can only add to the promise.
"""

from __future__ import annotations

import pathlib
import time
from collections.abc import Iterable, Iterator

import msgspec
from msgspec import structs

import background
import errors
from backup import create, keeper_files
from backup.continuity import promise, reverted, summary
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory
from backup.continuity.promise import Promise, Reading
from backup.keeper_files import Config
from backup.keeper_status import Status
from backup.pitr.archive import Archive, Segment
from backup.remote.error_map import RemoteError
from backup.remote.rclone import Remote
from backup.stores import STORES, StoreAccess
from etcd.changelog import segment

TIMEOUT = 8.0
"""Seconds that `health` waits for the list of backups."""
ARCHIVE_TIMEOUT = 20.0
"""Seconds that it then waits for the archive. Listing a week of it takes sixty requests."""


class CurrentStatus(msgspec.Struct, frozen=True):
    """The result of a check.

    Attributes:
        status: the keeper's status, with the backups that the remote has now if they were listed.
        promise: what a restore reaches, or None if the remote could not be checked.
        problem: why the check is incomplete, or "". Any `promise` then counts only the backups.
        unread: the number of segments that the promise needs, and that were only listed.
    """

    status: Status
    promise: Promise | None = None
    problem: str = ""
    unread: int = 0


def read(
    config: Config,
    status: Status,
    cluster_id: int,
    readings: Iterable[Reading] = (),
    uploaded: int = 0,
    store: StoreAccess = STORES,
) -> CurrentStatus:
    """Check the keeper's remote, within the time limits.

    An error of the keeper is no reason to skip that: an outage is when the archive matters most.
    `cluster_id` is 0 if it is unknown. For `readings` and `uploaded`, see `promise.find`.
    """
    if not cluster_id:
        return CurrentStatus(status, problem="this unit does not know its cluster yet")
    results: list[CurrentStatus] = []

    def collect() -> None:
        try:
            remote = store.primary(config.storage)
            for each in _check(config, remote, status, cluster_id, tuple(readings), uploaded):
                results.append(each)  # noqa: PERF402 - the caller may stop waiting at any time
        except (RemoteError, OSError) as error:
            last = results[-1] if results else CurrentStatus(status)
            results.append(structs.replace(last, problem=str(error)))

    task = background.Task("check-remote")
    task.start(collect)
    task.wait(TIMEOUT)
    if not results:
        return CurrentStatus(status, problem=f"it did not respond within {TIMEOUT:.0f} s")
    task.wait(ARCHIVE_TIMEOUT)
    return results[-1]


def assess_folder(config: Config, remote: Remote, cluster_id: int = 0) -> Assessment:
    """List and assess the keeper's folder on a remote. Raise `RemoteError` if that fails."""
    listing = config.storage.catalog(remote).read()
    file = FolderMemory(keeper_files.FOLDERS, remote.settings, config.storage.folder)
    memory = file.read(remote.location)
    stored = Stored(
        config.storage.folder, listing, memory=memory, has_keys=bool(config.storage.keys)
    )
    return assess(stored, config.claimant, cluster_id)


def _check(
    config: Config,
    remote: Remote,
    status: Status,
    cluster_id: int,
    readings: tuple[Reading, ...],
    uploaded: int,
) -> Iterator[CurrentStatus]:
    """Yield the result for the backups, and then one with the archive, which takes longer."""
    found = assess_folder(config, remote, cluster_id)
    is_current = status.generation == config.lineage.generation
    if is_current and status.folder.mismatch == reverted.CAUSE and not found.denial:
        yield CurrentStatus(status, Promise())  # The store has refused to record the revert.
        return
    now = time.time()
    status = summary.summarise(status, found, now)
    # The store may have refused to record which backup failed.
    damaged = {
        m.id for m in found.current if status.verification.verification_error and not m.verified_at
    }
    backed_up = CurrentStatus(status, promise.find(found, now, damaged, readings))
    if not config.backups.archive_interval or found.newest is None:
        yield backed_up
        return
    yield structs.replace(backed_up, problem=f"it took more than {ARCHIVE_TIMEOUT:.0f} s")

    archive = Archive(remote, config.storage.folder, keys=config.storage.signing_keys())
    found = found.with_segments(archive.list_segments(cluster_id))
    with create.work_directory(pathlib.Path(config.workspace.workdir)) as folder:
        intact = _download(archive, found, damaged, folder)
        archived = _find_readings(intact, folder)
    reached = promise.find(found, time.time(), damaged, (*readings, *archived), uploaded)
    unread = len(set(promise.list_needed(found, damaged)) - set(intact))
    checked = structs.replace(status.archive, hole_end=reached.hole_end)
    yield CurrentStatus(structs.replace(status, archive=checked), reached, "", unread)


def _download(
    archive: Archive, found: Assessment, damaged: set[str], folder: pathlib.Path
) -> list[Segment]:
    """Download the promise's newest segments, and return them, newest first.

    The names of damaged segments are added to `damaged`.
    """
    while plan := found.plan_newest(damaged=damaged):
        needed = promise.limit_reading(promise.list_needed(found, damaged))
        # The last segment may be an empty one, which shows for how long nothing changed.
        last = [each for each in plan.ending[-1:] if each not in needed]
        wanted = [*last, *needed]
        bad = set(wanted) - set(archive.download_intact(wanted, folder))
        if not bad:
            return wanted
        damaged.update(each.name for each in bad)
    return []


def _find_readings(newest_first: Iterable[Segment], folder: pathlib.Path) -> list[Reading]:
    """Return the readings of the newest downloaded segment that has any."""
    for each in newest_first:
        try:
            readings = segment.read_header_at(folder / each.file).revision_readings
        except errors.ArchiveError:
            continue
        if readings:
            return [Reading(reading.revision, reading.began / 1e9) for reading in readings]
    return []
