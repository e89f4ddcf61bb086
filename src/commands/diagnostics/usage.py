"""The `usage` command: what fills the database, and when it will run out of room."""

from __future__ import annotations

import contextlib
import pathlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import msgspec

import errors
from backup import keeper_files
from backup.catalog.listing import format_duration
from cluster.maintenance.room import Room
from cluster.modes import table
from commands.diagnostics.usage_growth import Growth, Sources
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin.formatting import format_size, format_table, wrap
from etcd.client.api import Client
from etcd.client.responses import EndpointStatus
from etcd.server import config as etcd_config
from etcd.server import host as machine_host
from etcd.usage import forecast, scan, trend
from etcd.usage.tally import PrefixUsage
from values import durations
from values.invalid import InvalidValueError

MAX_SAMPLE = 600  # seconds
_FAR_FUTURE = 365 * 86400  # seconds beyond which a forecast means nothing
_MAX_LABEL = 100  # characters of a prefix in the table
_COLUMNS = ("PREFIX", "KEYS", "LIVE", "HISTORY", "SHARE", "WRITES/S", "WRITTEN/S", "LEASES")


class RequestError(errors.Error):
    """A parameter of `usage` is invalid."""


class UsageRequest(msgspec.Struct, frozen=True):
    """The parameters of `usage`. `actions.yaml` explains them."""

    prefix: str = ""
    depth: int = 2
    top: int = 20
    sort: str = "size"
    sample: str = "5s"
    since: str = ""

    def sample_seconds(self) -> float:
        """Return `sample` in seconds."""
        try:
            text = "0" if durations.is_off(self.sample) else self.sample
            seconds = durations.parse(text, bare_unit=1, months_in="")
        except InvalidValueError as error:
            raise RequestError(f"Invalid sample {self.sample!r}. {error}") from error
        if seconds > MAX_SAMPLE:
            raise RequestError(f"The sample period {self.sample} is too long. Use at most 10min")
        if not seconds and self.sort == "writes":
            raise RequestError(
                "Cannot sort by writes with a sample of 0, which measures no writes. Use a sample "
                "such as 5s"
            )
        return seconds


class _Database(msgspec.Struct, frozen=True):
    """The size and growth of the whole database, from which to forecast when it will be full.

    Attributes:
        total: the sums over all keys.
        status: the status of this unit's member, or None if it does not respond.
        growth: the recorded trend, or None if there is none yet.
    """

    found: scan.Scan
    total: PrefixUsage
    limits: forecast.SizeLimits
    status: EndpointStatus | None
    growth: trend.Trend | None
    room: Room

    @property
    def in_use(self) -> int:
        return (self.status.db_in_use if self.status else 0) or self.found.file_bytes

    @property
    def is_full(self) -> bool:
        return self.status is not None and any("NOSPACE" in each for each in self.status.errors)

    def by_sample(self) -> forecast.Forecast:
        sample = (self.found.seconds, self.found.revisions)
        return forecast.from_sample(self.total, *sample, self.in_use, self.limits)

    def by_trend(self) -> float | None:
        rate = self.growth.rate if self.growth else 0.0
        return forecast.from_trend(self.total, rate, self.in_use, self.limits)

    def seconds_to_quota(self) -> int | None:
        """Return the seconds until the database is expected to reach `room.limit`.

        One forecast uses the sampled write rate, and another uses the long-term trend. The earlier
        of the two is returned.

        Return None if neither forecast reaches the limit within a year.
        """
        reached = self.is_full or self.room.limit <= self.in_use < self.room.quota
        times = (0 if reached else None, self.by_sample().seconds, self.by_trend())
        return min((int(t) for t in times if t is not None and t < _FAR_FUTURE), default=None)


@registry.shared("usage", "usage PREFIX")
def _usage(host: Host, **params: Any) -> CommandResult:
    """Show what fills the database, and when it will be full."""
    request = UsageRequest(**params)
    cleans_up = keeper_files.INPUTS.read().maintenance.recover_nospace
    cleans_up = cleans_up and table.TASKS["maintenance"].allow(host.mode)
    sources = Sources(host.backups)
    return run(host.client, host.root.etcd_dir, sources, request, cleans_up=cleans_up)


def run(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
    data_dir: pathlib.Path,
    sources: Sources,
    request: UsageRequest,
    *,
    cleans_up: bool = False,
) -> CommandResult:
    """Describe the database of this unit's member.

    The first endpoint of the client that `connect` opens must be that member. For `cleans_up`,
    see `forecast.SizeLimits`.

    Raises:
        RequestError: a parameter is invalid.
        errors.EtcdError: the database cannot be read.
        errors.BackupError, RemoteError: the state at `since` cannot be found or read.
    """
    sample = request.sample_seconds()
    prefix = request.prefix.encode()
    since = request.since.strip()
    with contextlib.ExitStack() as stack:
        gains = Growth(stack.enter_context(connect()), sources, data_dir, since) if since else None
        found = stack.enter_context(scan.scan(data_dir, sample, gains.revision if gains else 0))
        if gains:
            gains.complete(found, prefix)
        groups = found.tally.by_prefix(prefix, request.depth, request.top + 1, request.sort)
        total = found.tally.total()
        selected = found.tally.total(prefix) if prefix else total
    truncated = len(groups) > request.top
    groups = groups[: request.top]
    status = _local_status(connect)
    growth = trend.estimate(status.cluster_id, time.time()) if status else None
    room = machine_host.measure_room(data_dir)
    limits = forecast.SizeLimits(room.limit, *etcd_config.auto_compaction(), cleans_up)
    database = _Database(found, total, limits, status, growth, room)

    labelled = [(each.label[:_MAX_LABEL], each) for each in groups]
    if gains:
        lines = [gains.format_table(labelled, selected), *map(wrap, gains.describe())]
    else:
        rows = [_row(*each, database) for each in (*labelled, ("(total)", selected))]
        lines = [format_table(_COLUMNS, rows)]
    if truncated:
        lines.append(
            f"Only the first {request.top} prefixes are shown. Increase the top parameter to see "
            "more."
        )
    outlook = list(_describe_forecast(database))
    lines += map(wrap, [*_describe_database(database), *outlook])
    summary = {
        "revision": found.revision,
        "db-size": found.file_bytes,
        "db-in-use": database.in_use,
        "quota": room.quota,
        "room": room.limit,
        "disk-free": room.free,
        "wal-bytes": room.wal,
        "keys": total.keys,
        "live-bytes": total.live_bytes,
        "history-bytes": total.history_bytes,
        "seconds-to-quota": database.seconds_to_quota(),
        "forecast": " ".join(outlook),
        **(gains.summarise() if gains else {}),
    }
    data = {
        **summary,
        "compacted-revision": found.compacted,
        "sample-seconds": round(found.seconds, 3),
        "exact": found.exact,
        "truncated": truncated,
        "total": _record(selected, found.seconds, gains),
        "prefixes": [_record(each, found.seconds, gains) for each in groups],
    }
    results = {key: str(value) for key, value in summary.items() if value is not None}
    return CommandResult("\n".join(lines), data, results, "usage")


def _local_status(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
) -> EndpointStatus | None:
    with contextlib.suppress(errors.EtcdError), connect() as client:
        return client.status(client.endpoints[0])
    return None


def _row(label: str, group: PrefixUsage, database: _Database) -> tuple[str, ...]:
    seconds = database.found.seconds
    return (
        label,
        str(group.keys),
        format_size(group.live_bytes),
        format_size(group.history_bytes),
        f"{group.stored_bytes / max(database.total.stored_bytes, 1):.0%}",
        f"{group.writes / seconds:.1f}" if seconds else "-",
        format_size(round(group.written_bytes / seconds)) if seconds else "-",
        str(group.leases),
    )


def _record(group: PrefixUsage, seconds: float, gains: Growth | None) -> dict[str, Any]:
    return {
        "prefix": group.prefix.decode(errors="backslashreplace"),
        "keys": group.keys,
        "live-bytes": group.live_bytes,
        "old-versions": group.old_versions,
        "history-bytes": group.history_bytes,
        "leased-keys": group.leased_keys,
        "leases": group.leases,
        "writes-per-second": round(group.writes / seconds, 3) if seconds else None,
        "bytes-per-second": round(group.written_bytes / seconds) if seconds else None,
        **(gains.record(group) if gains else {}),
    }


def _describe_database(database: _Database) -> Iterator[str]:
    found = database.found
    room = database.room
    in_use = f", {format_size(database.in_use)} in use" if database.status else ""
    yield (
        f"Database {format_size(found.file_bytes)}{in_use}, quota "
        f"{format_size(room.quota)}. History from revision {found.compacted} to "
        f"{found.revision}."
    )
    if room.is_limited_by_disk:
        yield (
            f"The disk limits the database to {format_size(room.limit)}, which leaves room for "
            f"one copy. It has {format_size(room.free)} free, and the write-ahead log takes "
            f"{format_size(room.wal)}."
        )
    if room.limit == room.memory_limit:
        yield f"The machine's memory limits the database to {format_size(room.limit)}."
    if database.status is None or not database.status.leader:
        yield "This unit's member is stopped or has no leader, so its data may be out of date."
    if not found.exact:
        yield "A compaction ran during the scan, so the figures are approximate."


def _describe_forecast(database: _Database) -> Iterator[str]:
    if database.is_full:
        yield "The quota has been reached, and etcd rejects writes (NOSPACE)."
        return
    room = database.room
    if room.is_limited_by_disk and database.in_use >= room.disk_limit:
        yield "The disk's limit has been reached. etcd stops when the disk is full."
        return
    if database.in_use >= room.memory_limit:
        yield "The memory's limit has been reached. Compactions may stall writes."
        return
    names = {room.memory_limit: "the memory's limit", room.disk_limit: "the disk's limit"}
    limit = "the quota" if room.limit == room.quota else names[room.limit]
    sample = format_duration(max(database.found.seconds, 1))
    expected = database.by_sample()
    if database.total.writes:
        cause = ", unless history is compacted" if expected.by_history else ""
        when = _describe_time(expected.seconds, cause)
        yield f"At the write rate of the last {sample}, {limit} {when}."
    elif database.found.seconds:
        yield f"Nothing was written in the last {sample}."
    if database.growth is None:
        yield "A long-term trend is shown once this member has run for an hour or two."
    else:
        daily = format_size(round(max(database.growth.rate, 0) * 86400))
        period = format_duration(database.growth.seconds)
        when = _describe_time(database.by_trend())
        yield f"At the growth rate of the last {period} ({daily} a day), {limit} {when}."


def _describe_time(seconds: float | None, cause: str = "") -> str:
    if seconds is None or seconds >= _FAR_FUTURE:
        return "is not reached within a year"
    return f"is reached in about {format_duration(seconds)}{cause}"
