"""Decides where the archiver's next watch starts. There is no I/O here."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple

from backup.catalog.manifest import Manifest
from backup.pitr import auth_history, recovery_points
from backup.pitr.archive import Segment
from etcd.changelog.auth import AuthState

MAX_LAG_REVISIONS = 20_000
"""If a watch is further behind, sending the missed changes costs etcd more than a snapshot."""


class Base(NamedTuple):
    """The newest sound backup, or the cluster just before its first backup.

    Keep the order: an earlier keeper passes these as a list.

    Attributes:
        taken_at: its Unix time.
        auth_revision: 0 if it is unknown.
        oldest_revision: the start of the backup's own history, or 0 if there is no backup yet.
    """

    revision: int
    taken_at: float
    auth_revision: int
    oldest_revision: int
    auth_enabled: bool

    @classmethod
    def from_manifest(cls, manifest: Manifest) -> Base:
        """Return the facts about a backup that the archiver needs."""
        auth = auth_history.state_of(manifest)
        oldest = manifest.oldest_revision
        return cls(manifest.revision, manifest.taken_at, auth.revision, oldest, auth.enabled)

    @classmethod
    def before_first_backup(cls, revision: int, now: float, auth: AuthState) -> Base:
        """Return a base that any later backup continues.

        A first backup can take minutes, and a busy cluster is then too far ahead to catch up.
        """
        return cls(revision, now, auth.revision, 0, auth.enabled)


class ArchivePosition(NamedTuple):
    """How far the archive reaches.

    Attributes:
        last: the last revision that is uploaded or in the spool, or 0 if there is none.
        until: the Unix time up to which the changes are.
        gap_end: the revision that a backup must have to close the last gap, or 0.
        gap: a message about the revisions that were skipped to get here, or "".
    """

    last: int = 0
    until: float = 0.0
    gap_end: int = 0
    gap: str = ""


def find_end(segments: Collection[Segment], base: Base) -> ArchivePosition:
    """Return where one cluster's segments end, and any gap that a predecessor left in them."""
    last, until = max(((each.last, each.ended) for each in segments), default=(0, 0.0))
    gap_end = recovery_points.find_gap_end(segments, base.revision)
    if not gap_end:
        return ArchivePosition(last, until)
    reach = recovery_points.find_reach(segments, base.revision)
    return ArchivePosition(last, until, gap_end, _describe_gap(reach, gap_end))


def choose_start(
    end: ArchivePosition, base: Base, head: int, can_watch: Callable[[int], bool], now: float
) -> ArchivePosition:
    """Return the position after which to watch.

    This is the end of the archive if possible. The second choice is the newest backup, and the
    last resort is the cluster's current revision, `head`. `can_watch` returns whether etcd still
    has the changes after a revision, and can send them without blocking its clients.
    """

    def is_usable(revision: int) -> bool:
        return revision > 0 and 0 <= head - revision <= MAX_LAG_REVISIONS and can_watch(revision)

    if is_usable(end.last):
        return end
    if is_usable(base.revision):
        # The backup's own history fills the gap, as far as it was not compacted.
        lost = 0 < end.last < base.oldest_revision - 1
        gap = _describe_gap(end.last, base.oldest_revision - 1) if lost else ""
        return ArchivePosition(base.revision, base.taken_at, gap=gap)
    return ArchivePosition(head, now, head, _describe_gap(max(end.last, base.revision), head))


def _describe_gap(after: int, last: int) -> str:
    return f"revisions {after + 1} to {last} were not archived"
