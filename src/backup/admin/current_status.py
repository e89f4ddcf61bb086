"""Brings the keeper's status up to date for `health`.

A keeper lists the remote only every few minutes, and only the elected one knows the archive.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

import msgspec

import background
from backup import keeper_files
from backup.continuity import summary
from backup.continuity.assessment import Assessment, Stored, assess
from backup.continuity.missing import FolderMemory
from backup.keeper_files import Config, Status
from backup.pitr.archive import Archive
from backup.remote.error_map import RemoteError
from backup.remote.rclone import Remote

_TIMEOUT = 5.0  # seconds; `health` must respond while the remote does not
# Seconds for the archive, once the remote has responded. A week of it takes sixty requests.
_ARCHIVE_TIMEOUT = 40.0
_UNLISTED = "the archive could not be listed, so run health on the unit that takes the backups"


class CurrentStatus(msgspec.Struct, frozen=True):
    """The keeper's status, with the backups that the remote has now if it responded in time.

    Attributes:
        archived_until: the Unix time up to which the archive continues the newest backup, or 0.
        archive_note: says that `archived_until` is unknown, or "".
    """

    status: Status
    archived_until: float = 0.0
    archive_note: str = ""


def read(config: Config, status: Status, cluster_id: int, *, with_archive: bool) -> CurrentStatus:
    """List the remote, unless the keeper already reports that backups are stopped.

    An error of the keeper is no reason to skip that: an outage is when the archive matters most.
    """
    if config.off or not cluster_id or status.role == "off" or status.write_denial:
        return CurrentStatus(status)
    with_archive = with_archive and bool(config.archive_interval)
    readings: list[Assessment] = []

    def collect() -> None:
        with contextlib.suppress(RemoteError, OSError):
            for each in _assess(config, cluster_id, with_archive=with_archive):
                readings.append(each)  # noqa: PERF402 - the caller may stop waiting at any time

    task = background.Task("list-backups")
    task.start(collect)
    task.wait(_TIMEOUT)
    if not readings:
        return CurrentStatus(status, archive_note=_UNLISTED if with_archive else "")
    task.wait(_ARCHIVE_TIMEOUT)
    found = readings[-1]
    plan = found.plan_newest()
    return CurrentStatus(
        summary.summarise(status, found, time.time()),
        plan.archived_until if plan else 0.0,
        _UNLISTED if with_archive and found is readings[0] else "",
    )


def assess_folder(config: Config, remote: Remote, cluster_id: int = 0) -> Assessment:
    """List and assess the keeper's folder on a remote. Raise `RemoteError` if that fails."""
    listing = config.catalog(remote).read()
    file = FolderMemory(keeper_files.FOLDERS, remote.settings, config.folder)
    memory = file.read(remote.location)
    stored = Stored(config.folder, listing, memory=memory, has_keys=bool(config.keys))
    return assess(stored, config.claimant, cluster_id)


def _assess(config: Config, cluster_id: int, *, with_archive: bool) -> Iterator[Assessment]:
    """Yield the assessment of the backups, and then one with the archive, which takes longer."""
    remote = config.root()
    found = assess_folder(config, remote, cluster_id)
    yield found
    if with_archive:
        archive = Archive(remote, config.folder, keys=config.signing_keys())
        yield found.with_segments(archive.list_segments(cluster_id))
