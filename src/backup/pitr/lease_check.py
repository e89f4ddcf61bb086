"""Counts the keys whose TTL a rebuild would have to guess, before anything is restored."""

from __future__ import annotations

import pathlib
from collections.abc import Callable, Sequence
from typing import NamedTuple

import errors
from backup.pitr import rebuild, segment_list
from backup.pitr.archive import Archive, Segment
from backup.pitr.recovery_points import RebuildPlan
from backup.remote.error_map import RemoteError
from backup.snapshot_files import SNAPSHOTS, SnapshotFiles
from etcd.changelog import leases, segment
from etcd.changelog.leases import ArchivedLeases, LeasedKeys
from etcd.storage import bbolt
from values import durations

ERRORS = (RemoteError, errors.ArchiveError, OSError, ValueError)
"""The errors that prevent the count. They must not prevent an attempt to restore."""


class LeaseCheck(NamedTuple):
    """The result of `check_plan`.

    Attributes:
        warning: how many keys get a guessed TTL and when they expire, or "" if none do.
        segment_list: the segments that every unit must read, or "" if unknown.
    """

    warning: str = ""
    segment_list: str = ""


def check_plan(
    plan: RebuildPlan,
    source: Archive | None,
    listed: Sequence[Segment],
    folder: pathlib.Path,
    fetch_base: Callable[[], pathlib.Path],
    snapshots: SnapshotFiles = SNAPSHOTS,
) -> LeaseCheck:
    """Count the keys that would get a guessed TTL. If that fails, the warning says so.

    Args:
        plan: the rebuild.
        source: the archive, opened with the application's signing keys. None for a local snapshot.
        listed: the segments from which the plan was made.
        folder: a private directory for the segments. The caller deletes it.
        fetch_base: downloads the plan's backup. It is called only if the segments are not enough.
        snapshots: reads that backup.
    """
    if plan.revision == plan.base.revision:
        return LeaseCheck()
    chain = segment_list.encode(plan.segments, listed) if plan.segments else ""
    try:
        if source and plan.segments:
            paths = rebuild.download(source, plan.segments, folder)
            return LeaseCheck(check_replay(plan, paths, fetch_base), chain)
        keys = snapshots.read_keys_without_ttl(fetch_base(), plan.revision)
        if source is None:
            return LeaseCheck(ArchivedLeases().describe_guesses(keys))
        archived, used = rebuild.read_leases(source, listed, keys, folder)
    except ERRORS as error:
        return LeaseCheck(describe_failure(error), chain)
    return LeaseCheck(archived.describe_guesses(keys), segment_list.encode(used, listed))


def check_replay(
    plan: RebuildPlan, paths: Sequence[pathlib.Path], fetch_base: Callable[[], pathlib.Path]
) -> str:
    """Return the warning for a plan whose segments are in these files, or raise `ERRORS`."""
    headers = [segment.read_header_at(path) for path in paths]
    start = next((at for at, each in enumerate(headers) if not each.has_all_ttls), None)
    if start is None:
        return ""
    archived = ArchivedLeases.from_headers(headers)
    keys = LeasedKeys()
    after = max(plan.base.revision, headers[start].first - 1)
    for change in segment.iter_changes(paths[start:], plan.base.cluster_id, after, plan.revision):
        keys.apply(change.revision, change.row)
    if not keys.without(archived.ttls):
        return ""
    with bbolt.File(fetch_base()) as file:
        return archived.describe_guesses(keys.without(leases.read_ttls(file)))


def describe_failure(error: Exception | str) -> str:
    """Return the warning for a count that failed."""
    return (
        f"WARNING: the leases cannot be checked: {error}. Any key whose TTL was not recorded "
        f"expires within {leases.UNKNOWN_TTL // durations.MINUTE} min of the restore"
    )
