"""Checks that the store still has the segments that the archiver has uploaded.

rclone can only list a whole folder, at one request for each 1,000 segments. So a larger archive is
checked less often (`journal.check_interval`). A check downloads only the segments that seem to
have been overwritten, unless `health` has found a hole and asked for it.

Between two checks of a large archive, a *probe* downloads one recent segment. That costs one
request, and shows within minutes that the archive was emptied, or that the store drops uploads.
"""

from __future__ import annotations

import logging
import pathlib
from typing import TYPE_CHECKING

from backup import create
from backup.continuity import promise, vanished
from backup.pitr import journal
from backup.pitr.archive import Archive
from keeper.backups.policy import ArchiveCheck

if TYPE_CHECKING:
    from collections.abc import Sequence

    from backup.continuity.assessment import Assessment
    from backup.keeper_files import Config
    from backup.pitr.archive import Segment
    from backup.remote import rclone

log = logging.getLogger("etcd-keeper")

_MAX_REWRITTEN = 10  # segments that an ordinary check downloads


class ArchiveWatch:
    """Remembers one cluster's archive for as long as this unit runs the archiver.

    Attributes:
        result: that of the last check.
    """

    def __init__(self, journal_file: pathlib.Path) -> None:
        self._journal = journal_file
        self._terms: object = None
        self.forget()

    def forget(self) -> None:
        """Start again, because someone else may have changed the archive with good reason."""
        self.result = ArchiveCheck()
        self._known: dict[int, float] = {}  # see `vanished.count_segments`
        self._last = 0  # the highest revision that a check has covered
        self._sample: Segment | None = None  # the segment for the next probe
        # Whether each downloaded segment was intact, by its name and its time in the store.
        self._intact: dict[tuple[str, float], bool] = {}

    def follow(self, config: Config, folder: Assessment) -> None:
        """Forget the earlier segments if the retention changes, or the operator accepts a loss."""
        terms = config.backups.archive_retention, folder.listing.deletions.accepted_at
        if terms != self._terms:
            self._known = {}
            self._last = 0
        self._terms = terms

    def check(
        self,
        config: Config,
        folder: Assessment,
        remote: rclone.Remote,
        uploaded: int,
        now: float,
        *,
        thorough: bool,
    ) -> int:
        """List the archive, update `result`, and return the number of segments that vanished.

        `uploaded` is as for `promise.find`.

        Raises:
            RemoteError: the archive cannot be read.
            OSError: the disk is full.
        """
        assert folder.newest  # noqa: S101
        # The journal's earlier uploads may have been pruned, or reported as missing.
        after = self._last or folder.newest.revision
        recent = [s for s in journal.read(self._journal) if s.cluster_id == folder.cluster_id]
        known = self._known | _index([each for each in recent if each.last > after])
        archive = Archive(remote, config.storage.folder, keys=config.storage.signing_keys())
        listed = archive.list_segments(folder.cluster_id)
        found = folder.with_segments(listed)
        damaged = self._find_damaged(config, archive, found, thorough=thorough)
        hole_end = promise.find(found, now, damaged, uploaded=uploaded).hole_end
        if hole_end:
            log.warning("The archive has a hole, which ends at revision %d", hole_end)
        self.result = ArchiveCheck(now, folder.newest.revision, hole_end, len(listed))
        self._known = _index(listed)
        self._sample = _find_last(listed)
        self._last = max([after, *known, *self._known])
        return vanished.count_segments(known, listed, config.backups, now)

    def probe(self, config: Config, remote: rclone.Remote) -> bool:
        """Return whether the segment that was the newest at the last probe or check is intact.

        The errors are those of `check`.
        """
        sample = self._sample
        self._sample = _find_last(journal.read(self._journal)) or sample
        if sample is None:
            return True
        with create.work_directory(pathlib.Path(config.workspace.workdir)) as directory:
            return bool(
                Archive(remote, config.storage.folder).download_intact([sample], directory)
            )

    def _find_damaged(
        self, config: Config, archive: Archive, found: Assessment, *, thorough: bool
    ) -> set[str]:
        """Download some of the segments that the promise needs. Return the damaged ones' names."""
        needed = promise.list_needed(found)
        versions = {(each.name, each.stored) for each in needed}
        self._intact = {key: value for key, value in self._intact.items() if key in versions}
        if not thorough:
            rewritten = promise.select_rewritten(found, needed)
            unread = [each for each in rewritten if (each.name, each.stored) not in self._intact]
            needed = unread[:_MAX_REWRITTEN]
        if wanted := promise.limit_reading(needed):
            with create.work_directory(pathlib.Path(config.workspace.workdir)) as directory:
                intact = set(archive.download_intact(wanted, directory))
            self._intact |= {(each.name, each.stored): each in intact for each in wanted}
        return {name for (name, _), is_intact in self._intact.items() if not is_intact}


def _find_last(segments: Sequence[Segment]) -> Segment | None:
    return next((each for each in reversed(segments) if not each.is_empty), None)


def _index(segments: Sequence[Segment]) -> dict[int, float]:
    return {each.last: each.ended for each in segments if not each.is_empty}
