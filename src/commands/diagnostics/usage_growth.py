"""The part of `usage` that shows what each prefix gained since a time or a revision."""

from __future__ import annotations

import contextlib
import pathlib
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

import errors
import progress
from backup.admin import restore_target
from backup.admin.operations import Operations
from backup.admin.undelete.past import ClusterHistory, UndeletePoint
from backup.admin.undelete.selection import Selection
from backup.catalog import manifest
from backup.catalog.listing import Listing
from cluster.access.model import Permission
from errors import BackupError
from etcd.admin.formatting import format_size, format_table
from etcd.client import auth, bulk
from etcd.client.api import Client
from etcd.usage import scan, trend
from etcd.usage.tally import PrefixUsage

_COLUMNS = ("PREFIX", "GAINED", "KEYS", "LIVE", "HISTORY")
_MAX_USERS = 5  # the most users that a row of the table names


class Baseline(NamedTuple):
    """A point in the cluster's history.

    Attributes:
        at: its Unix time, or 0 if that is unknown.
        is_nearest: it stands in for the time that the operator gave.
    """

    point: UndeletePoint
    at: float = 0.0
    is_nearest: bool = False


def _find_baseline(
    past: ClusterHistory, time_text: str, oldest: int, trend_file: pathlib.Path
) -> Baseline:
    """Return the point that is nearest to a time, as the operator typed it.

    The comparison changes nothing, so an approximate point is better than none. Without an archive
    for the time that the operator gave, the nearest point with a known time is used, and reported.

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


class Sources(msgspec.Struct, frozen=True):
    """Where to find states that are older than the database's own history.

    Attributes:
        open_backups: returns the cluster's backups, or raises `BackupError`.
        trend_file: the keeper's readings of the cluster's revision.
    """

    open_backups: Callable[[], Operations]
    trend_file: pathlib.Path = trend.FILE.path


class Growth:
    """One comparison of the database with an earlier state.

    Attributes:
        revision: the revision of that state, or 0 if this database's history cannot have it.
    """

    def __init__(
        self, client: Client, sources: Sources, data_dir: pathlib.Path, since: str
    ) -> None:
        """Find the earlier state. `since` is a revision if it is a number, and otherwise a time.

        Raises:
            BackupError: `since` is invalid, or cannot be found.
            errors.EtcdError: the database cannot be read, or etcd is needed and does not respond.
        """
        self._past = ClusterHistory(client, sources.open_backups)
        self._backup = ""
        history = scan.read_history(data_dir)
        if not since.isdecimal():
            self._since = _find_baseline(self._past, since, history.start, sources.trend_file)
        elif 0 < int(since) < history.stop:
            self._since = Baseline(UndeletePoint(int(since)))
        else:
            raise BackupError(
                f"A number in since is a revision, and this member is at revision {history[-1]}. "
                "For a time, give an age such as 24h, or a date and time"
            )
        point = self._since.point
        self.revision = point.revision if point.replaced_at is None else 0
        self._writers = _read_writers(client)

    def complete(self, found: scan.Scan, prefix: bytes) -> None:
        """Read the earlier sizes from a backup, if etcd has compacted their revision.

        Raises:
            BackupError, RemoteError, errors.EtcdError: no backup can provide the revision.
        """
        if self.revision >= found.compacted:
            return
        point = self._since.point
        with (
            self._past.rebuild(point) as (source, self._backup),
            progress.phase("Reading the backup"),
        ):
            found.tally.set_baseline(bulk.iter_prefix(source.transport, prefix, point.revision))

    def format_table(self, groups: Sequence[tuple[str, PrefixUsage]], total: PrefixUsage) -> str:
        """Return the table of the labelled prefixes, with their writers if etcd has users."""
        rows = [_row(label, each) for label, each in groups]
        if not self._writers:
            return format_table(_COLUMNS, [*rows, _row("(total)", total)])
        for row, (_, each) in zip(rows, groups, strict=True):
            users = self._list_writers(each.prefix)
            more = f" and {len(users) - _MAX_USERS} more" if len(users) > _MAX_USERS else ""
            row.append(", ".join(users[:_MAX_USERS]) + more)
        return format_table((*_COLUMNS, "WRITABLE BY"), [*rows, [*_row("(total)", total), ""]])

    def describe(self) -> Iterator[str]:
        """Yield the sentences that explain the table."""
        when = f", of {manifest.format_time(self._since.at)}" if self._since.at else ""
        yield f"The figures are changes since revision {self._since.point.revision}{when}."
        if self._since.is_nearest:
            yield "That is the nearest point to the given time that can be read."
        if self._backup:
            yield f"That state comes from backup {self._backup}."
        users = ""
        if self._writers:
            users = " WRITABLE BY has the users that may write to all or part of a prefix."
        elif self._writers is None:
            users = " Its users could not be read."
        yield f"etcd does not record which client wrote a key.{users}"

    def summarise(self) -> dict[str, int | str | None]:
        """Return the results that name the earlier state."""
        at = manifest.format_time(self._since.at) if self._since.at else None
        return {"since-revision": self._since.point.revision, "since-time": at}

    def record(self, group: PrefixUsage) -> dict[str, Any]:
        """Return the JSON fields for what a prefix gained."""
        return {
            "gained-bytes": group.gained_bytes,
            "gained-keys": group.gained_keys,
            "gained-live-bytes": group.gained_live_bytes,
            "writable-by": self._list_writers(group.prefix) if self._writers else None,
        }

    def _list_writers(self, prefix: bytes) -> list[str]:
        """Return the users that may write a key with a prefix. Administrators come last."""
        writers = self._writers or {}
        found = (
            name
            for name, granted in writers.items()
            if any(_overlaps(each, prefix) for each in granted)
        )
        return sorted(found, key=lambda name: (auth.ALL_KEYS in writers[name], name))


def _read_writers(client: Client) -> dict[str, frozenset[Permission]] | None:
    """Return each user's permissions to write: none without authentication, or None if unknown."""
    with contextlib.suppress(errors.EtcdError):
        return auth.read_write_permissions(client) if client.auth_enabled() else {}
    return None


def _overlaps(permission: Permission, prefix: bytes) -> bool:
    key, end, _ = permission
    # An empty end means a single key, and a zero byte means all keys from `key` on.
    return key.startswith(prefix) or (key < prefix and (end == b"\0" or end > prefix))


def _row(label: str, group: PrefixUsage) -> list[str]:
    return [
        label,
        _format_change(group.gained_bytes),
        f"{group.gained_keys:+}",
        _format_change(group.gained_live_bytes),
        _format_change(group.gained_bytes - group.gained_live_bytes),
    ]


def _format_change(size: int) -> str:
    return f"{'-' if size < 0 else '+'}{format_size(abs(size))}"
