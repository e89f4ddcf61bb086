"""Finds the earlier state that `usage since=` compares the database with.

The comparison changes nothing, so an approximate point is better than none. Without an archive for
the time that the operator gave, the nearest point with a known time is used, and reported.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, NamedTuple

import errors
from backup.admin import restore_target
from backup.admin.undelete.past import ClusterHistory, UndeletePoint
from backup.admin.undelete.selection import Selection
from errors import BackupError
from etcd.usage import trend

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from backup.catalog.listing import Listing


class Baseline(NamedTuple):
    """A point in the cluster's history.

    Attributes:
        at: its Unix time, or 0 if that is unknown.
        is_nearest: it stands in for the time that the operator gave.
    """

    point: UndeletePoint
    at: float = 0.0
    is_nearest: bool = False


def find(past: ClusterHistory, time_text: str, oldest: int, trend_file: pathlib.Path) -> Baseline:
    """Return the point that is nearest to a time, as the operator typed it.

    `oldest` is the oldest revision that etcd still has.

    Raises:
        BackupError: the time is invalid, or the time of no revision is known.
        errors.EtcdError: the cluster does not respond.
    """
    at = restore_target.parse_point(0, time_text) or 0.0
    with contextlib.suppress(errors.Error):
        return Baseline(past.resolve(0, time_text, Selection()), at)
    readings = trend.read_revisions(past.cluster_id, time.time(), trend_file)
    known = [Baseline(UndeletePoint(rev), read_at) for rev, read_at in readings if rev >= oldest]
    known += _iter_backups(past)
    if not known:
        raise BackupError(
            "Cannot tell which revision was current at that time, because there is no archive, "
            "backup or local snapshot yet. Give a revision instead. etcd's history begins at "
            f"since={oldest}"
        )
    return min(known, key=lambda each: abs(each.at - at))._replace(is_nearest=True)


def _iter_backups(past: ClusterHistory) -> Iterator[Baseline]:
    """Yield the points of this unit's local snapshots, and of any readable backups."""
    with contextlib.suppress(errors.Error):
        backups = past.open_backups()
        yield from _list_points(backups.local.read_own(), past.cluster_id)
        if not backups.is_local_only:
            yield from _list_points(backups.recovery_points().listing, past.cluster_id)


def _list_points(listing: Listing, cluster_id: int) -> Iterator[Baseline]:
    for each in listing.sound:
        at = int(listing.time_of(each))
        yield Baseline(
            UndeletePoint(each.revision, None if each.cluster_id == cluster_id else at), at
        )
