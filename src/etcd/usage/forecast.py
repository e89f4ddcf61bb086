"""Estimate when the database will reach its quota, from a short sample of writes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from values import etcd_options

if TYPE_CHECKING:
    from etcd.usage.tally import PrefixUsage

# The lowest and highest assumed ratio of the space in bbolt's pages to the size of the rows.
_OVERHEAD_LIMITS = (1.0, 3.0)


class SizeLimits(msgspec.Struct, frozen=True):
    """The options that limit the size of the database.

    Attributes:
        quota: `quota-backend-bytes`, or the disk's limit if that is lower.
        compaction_mode: `auto-compaction-mode`.
        retention: `auto-compaction-retention`, as etcd reads it. `0` turns compaction off.
        cleans_up: the charm discards the history that has no room, unless `retention` keeps it.
    """

    quota: int
    compaction_mode: str = "periodic"
    retention: str = "0"
    cleans_up: bool = False

    @property
    def discards_history(self) -> bool:
        """Whether only current values can fill the database."""
        return self.cleans_up and self.history_seconds(1.0) is None

    def history_seconds(self, revision_rate: float) -> float | None:
        """Return the most seconds of history that etcd keeps, or None if it never compacts.

        etcd compacts only at intervals, so it keeps more than the retention. In periodic mode the
        extra is one retention period, but at most an hour. In revision mode it is five minutes.

        `revision_rate` is per second.
        """
        if self.compaction_mode == "revision":
            history = int(self.retention) if self.retention.isdigit() else 0
            return history / revision_rate + 300 if history and revision_rate else None
        seconds = etcd_options.history_seconds(self.retention)
        return seconds + min(seconds, 3600) if seconds else None


class Forecast(msgspec.Struct, frozen=True):
    """When the quota is reached if the writes of the sample continue.

    Attributes:
        seconds: the time left, or None if the quota is never reached.
        by_history: the database is filled mainly by old versions of keys, not by current ones.
    """

    seconds: float | None
    by_history: bool = False


def from_sample(
    total: PrefixUsage, seconds: float, revisions: int, in_use: int, limits: SizeLimits
) -> Forecast:
    """Return the forecast for a sample of writes.

    Every write adds to the database until the history is as long as automatic compaction allows.
    From then on, only the growth of the current versions counts. Clients that compact by
    themselves, such as Kubernetes, are not taken into account.

    `seconds` and `revisions` are the length of the sample. `total` has the sums over all keys.
    `in_use` is the bytes of the database's pages that are in use. etcd fills free pages first.
    """
    if not total.written_bytes:
        return Forecast(None)
    low, high = _OVERHEAD_LIMITS
    overhead = min(max(in_use / total.stored_bytes, low), high)
    write_rate = overhead * total.written_bytes / seconds
    live_rate = overhead * max(total.grown_bytes, 0) / seconds
    uncompacted = max(limits.quota - in_use, 0) / write_rate
    history = limits.history_seconds(revisions / seconds)
    room = limits.quota - overhead * total.live_bytes - (write_rate - live_rate) * (history or 0)
    if limits.discards_history:
        return Forecast(max(room, 0) / live_rate if live_rate else None)
    if history is None or room <= live_rate * history:
        return Forecast(uncompacted, by_history=write_rate > 2 * live_rate)
    return Forecast(room / live_rate if live_rate else None)


def from_trend(total: PrefixUsage, rate: float, in_use: int, limits: SizeLimits) -> float | None:
    """Return the seconds until the quota is reached if `in_use` grows by `rate` bytes per second.

    The trend does not tell history from current values. If history is discarded, current values
    are assumed to make up the same share of the growth as of the database.
    """
    discarded = limits.discards_history and total.history_bytes
    share = total.live_bytes / total.stored_bytes if discarded else 1.0
    return max(limits.quota - share * in_use, 0) / (share * rate) if share * rate > 0 else None
