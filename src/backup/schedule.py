"""The backup schedule and the retention policy, as pure functions of times and settings.

Backups to a remote and local snapshots follow the same schedule. "Backup" here means either kind.
All times are Unix times, and all durations are in seconds.
"""

from __future__ import annotations

import datetime
import hashlib
import math
import re
from collections.abc import Callable, Hashable, Iterable

import msgspec

from machine.waiting import Backoff
from values import cron as values_cron
from values import durations
from values.invalid import AmbiguousValueError, InvalidValueError, quote

MIN_INTERVAL = 10.0  # shortest interval; a backup could hardly finish in less
MAX_CLOCK_SKEW = 60.0  # clock difference between machines that is tolerated
# When the newest backup reaches this age, another is taken even if no key has changed.
MAX_UNCHANGED_AGE = 86400.0
# How long after a cluster's first key a backup is due, so that it holds more than that one key.
FIRST_DATA_DELAY = 300.0
_JITTER = 0.1  # share of the interval by which a backup may start early; it never starts late
# The rate limits, in bytes per second, for reading a snapshot from etcd and for transferring it to
# or from the remote. Both have little effect on etcd's writes. The read limit is higher, because
# etcd cannot reuse its pages during the read. The transfer limit is lower, because transfers come
# in bursts and put load on two machines.
_READ_RATE = 16 << 20
_TRANSFER_RATE = 4 << 20
# The rate limit for writing copies of a snapshot to etcd's disk. It leaves time for etcd's syncs.
_WRITE_RATE = 32 << 20
URGENT_RATE = 64 << 20
"""All limits for a backup without which new writes cannot be restored."""
_SHARE = 0.25  # share of the interval that a backup may take
_RETRY = (15.0, 900.0)  # delay after the first failure, and the longest delay
_RETRY_LEAST = 10.0
_PERIODS = {
    "hourly": durations.HOUR,
    "daily": durations.DAY,
    "weekly": durations.WEEK,
    "monthly": durations.MONTH,
    "yearly": durations.YEAR,
}
_RULES = ("last", *_PERIODS, "age")
_NEXT_RULE = re.compile(r"[\s,;]+(?=[a-z]+ ?=)")
_COUNT = re.compile(r"\bcount ?=", re.IGNORECASE)
BARE_AGE = re.compile(r"\bage ?= ?([0-9]+)(?=[ ,;]*$|[ ,;]+[a-z]+ ?=)", re.IGNORECASE)
"""An `age` rule whose number has no unit."""
_USUAL_AGES = (durations.DAY, 10 * durations.YEAR)


class ScheduleProgress(msgspec.Struct, frozen=True):
    """The events that decide when the next backup is due. A time of 0 means never.

    Attributes:
        taken_at: when the current cluster's newest backup was taken.
        unchanged_at: when a backup was last skipped because nothing had changed.
        first_data_at: when the cluster's first keys were noticed, if no backup has them yet.
        requested: the archive needs a backup now.
        failed_at: when the last attempt failed, unless one has succeeded since.
        failures: the number of consecutive failed attempts.
    """

    taken_at: float = 0.0
    unchanged_at: float = 0.0
    first_data_at: float = 0.0
    requested: bool = False
    failed_at: float = 0.0
    failures: int = 0


class Schedule(msgspec.Struct, frozen=True):
    """When backups are taken.

    Attributes:
        interval: time between two backups, or 0 if backups are off. With `cron`, it is the longest
            time between two runs, which is what lateness and alerts are measured against.
        cron: a cron expression in UTC, or "" for a fixed interval.
    """

    interval: float
    cron: str = ""

    @classmethod
    def parse(cls, text: str) -> Schedule:
        """Parse a duration, a cron expression or `off`.

        Raises:
            InvalidValueError: it is none of these, or the interval is too short.
        """
        if durations.is_off(text):
            return cls(0.0)
        if values_cron.is_expression(text):
            expression = values_cron.parse(text)
            return cls(values_cron.gap_range(expression)[1], expression)
        seconds = durations.parse(cls.add_unit(text))
        if 0 < seconds < MIN_INTERVAL:
            raise InvalidValueError(f"Use at least {MIN_INTERVAL:.0f}s, or off")
        return cls(seconds)

    @staticmethod
    def add_unit(text: str) -> str:
        """Return an interval with its unit. See `durations.add_unit`."""
        return durations.add_unit(text, ("h", "min", "s"), (MIN_INTERVAL, durations.MONTH))

    def due_at(self, progress: ScheduleProgress, seed: str, now: float) -> float:
        """Return when to attempt the next backup, or infinity if backups are off.

        Times in the future are ignored, so a clock that was set back stops nothing. `seed`
        identifies the cluster.
        """
        times = (progress.taken_at, progress.unchanged_at) if progress.taken_at else ()
        due = next_backup_time(latest_past_time(times, now), self.interval, seed, self.cron)
        if due is None:
            return math.inf
        if 0 < progress.failed_at <= now + MAX_CLOCK_SKEW:
            return next_retry_time(progress.failed_at, progress.failures, self.interval)
        if progress.requested or progress.first_data_at > now + MAX_CLOCK_SKEW:
            return min(due, now)
        return min(due, (progress.first_data_at or math.inf) + FIRST_DATA_DELAY)

    @property
    def shortest_gap(self) -> float:
        """The shortest time between two scheduled backups, or 0 if backups are off."""
        return values_cron.gap_range(self.cron)[0] if self.cron else self.interval


class RateLimits(msgspec.Struct, frozen=True):
    """The rate limits of a scheduled backup, in bytes per second.

    Attributes:
        read: for reading the snapshot from etcd.
        transfer: for the upload, and for the download that verifies it.
        write: for each further copy on the local disk, such as the compressed or the restored one.
    """

    read: float
    transfer: float
    write: float


def rate_limits(size: int, every: float, *, urgent: bool = False) -> RateLimits:
    """Return low rate limits that still let a backup finish well before the next one.

    `size` is the database size in bytes, and `every` the backup interval.
    """
    least = 2 * size / (every * _SHARE) if every else 0.0
    least = max(least, URGENT_RATE if urgent else 0.0)
    return RateLimits(max(_READ_RATE, least), max(_TRANSFER_RATE, least), max(_WRITE_RATE, least))


def next_backup_time(last: float | None, every: float, seed: str, cron: str = "") -> float | None:
    """Return when the next backup is due, or None if backups are off.

    The first backup is due at once. With a fixed interval, each later backup is due at a
    pseudo-random time in the last tenth of the interval, so that clusters that share a remote do
    not all upload together. Every unit computes the same time. With a cron expression, a single
    backup makes up for all missed runs.

    Args:
        last: when a backup was last taken or skipped as unchanged. None if there is no backup.
        every: the backup interval, or 0 if backups are off.
        seed: identifies the cluster.
        cron: a cron expression that replaces the interval, or "".
    """
    if every <= 0:
        return None
    if last is None:
        return 0.0
    if cron:
        return values_cron.next_run(cron, last)
    digest = hashlib.sha256(f"{seed} {last}".encode()).digest()
    share = int.from_bytes(digest[:4], "big") / 2**32
    return last + every * (1 - _JITTER * share)


def next_retry_time(failed: float, failures: int, every: float) -> float:
    """Return when to retry a failed backup. The delay doubles, but never exceeds the interval.

    The last of `failures` consecutive attempts (at least 1) ended at the time `failed`.
    """
    return failed + min(Backoff(*_RETRY).delay_after(failures), max(every, _RETRY_LEAST))


def latest_past_time(times: Iterable[float], now: float) -> float | None:
    """Return the latest of the times, or None. Times that are 0 or in the future are ignored."""
    return max((at for at in times if 0 < at <= now + MAX_CLOCK_SKEW), default=None)


def can_skip_backup(
    before: tuple[int, int] | None, now: tuple[int, int], taken: float, clock: float
) -> bool:
    """Return whether a scheduled backup can be skipped because nothing was written.

    Changes to users and members create no new revision, so a backup is still taken at least once a
    day. A backup is also taken if the newest backup is dated in the future.

    Args:
        before: the cluster ID and revision of the newest backup, or None if there is no backup.
        now: the current cluster ID and revision.
        taken: when the newest backup was taken.
        clock: the current time.
    """
    return before == now and -MAX_CLOCK_SKEW <= clock - taken < MAX_UNCHANGED_AGE


def is_verification_due(every_nth: int, since: int, any_verified: bool) -> bool:
    """Return whether the newest backup should be verified.

    Args:
        every_nth: verify one in this many backups, or none if 0.
        since: the number of backups taken since the last verified backup.
        any_verified: whether any backup is verified. If none is, the newest is verified at once.
    """
    return every_nth > 0 and (not any_verified or since >= every_nth)


class RetentionFacts(msgspec.Struct, frozen=True):
    """The facts about a backup that retention needs. A test restore makes it `verified`."""

    id: str
    at: float
    verified: bool = False


class Retention(msgspec.Struct, frozen=True):
    """Which backups are kept. If every field is zero, all backups are kept.

    Attributes:
        last: keep this many of the newest backups.
        hourly: keep the newest backup of each hour, for this many of the latest hours that have a
            backup.
        daily: the same for days, in UTC.
        weekly: the same for ISO weeks.
        monthly: the same for calendar months.
        age: delete older backups even if another rule keeps them. 0 means no limit.
        yearly: as `hourly`, for calendar years.
    """

    last: int = 0
    hourly: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    age: float = 0.0
    yearly: int = 0

    @classmethod
    def parse(cls, text: str) -> Retention:
        """Parse rules such as `last=24 daily=7 age=90d`, in any order, or `none`.

        Raises:
            InvalidValueError: a rule is unknown, malformed or repeated.
        """
        text = cls.normalize(text).lower().strip(" ,;")
        if text in ("", "all") or durations.is_off(text):
            return cls()
        rules: dict[str, str] = {}
        for rule in _NEXT_RULE.split(text):
            name, equals, value = (part.strip() for part in rule.partition("="))
            if name not in _RULES or not equals:
                raise InvalidValueError(
                    f"{quote(rule)} is not a retention rule. Write NAME=VALUE, where NAME is one "
                    f"of {', '.join(_RULES)}"
                )
            if name in rules:
                raise InvalidValueError(f"The rule {name} is given twice. Keep only one")
            rules[name] = value
        age = _parse_age(rules.pop("age", "0"))
        return cls(age=age, **{name: _parse_count(name, value) for name, value in rules.items()})

    @staticmethod
    def normalize(text: str) -> str:
        """Return the rules on one line, with `last` for `count`, and with the unit of the age."""

        def add_unit(match: re.Match[str]) -> str:
            try:
                return f"age={durations.add_unit(match[1], ('mo', 'd'), _USUAL_AGES)}"
            except AmbiguousValueError as error:
                raise AmbiguousValueError(f"Cannot read the age. {error}") from error

        return BARE_AGE.sub(add_unit, _COUNT.sub("last=", " ".join(text.split())))

    def check_age(self, interval: float) -> None:
        """Raise AmbiguousValueError if `age` would delete backups that another rule keeps.

        `interval` is the shortest time between two backups.
        """
        counts: dict[str, int] = {name: getattr(self, name) for name in ("last", *_PERIODS)}
        periods = {"last": interval, **_PERIODS}
        lowered = [
            f"{name}={int(self.age // periods[name]) + 1}"
            for name, count in counts.items()
            if 0 < self.age < (count - 1) * periods[name]
        ]
        if lowered:
            raise AmbiguousValueError(
                "Its age deletes backups that its other rules keep. Remove the age to keep them, "
                f"or write {' '.join(lowered)} to delete them"
            )

    def select_expired(self, points: Iterable[RetentionFacts], now: float) -> frozenset[str]:
        """Return the IDs to delete. The newest backup and the newest verified backup always stay.

        `points` are all backups in the folder, newest first. The caller orders them without
        relying on their times, which a wrong clock may have set.
        """
        newest_first = tuple(points)
        keep: set[str] = set()
        rules: tuple[tuple[int, Callable[[RetentionFacts], Hashable]], ...] = (
            (self.last, lambda point: point.id),
            (self.hourly, lambda point: int(point.at // 3600)),
            (self.daily, lambda point: int(point.at // 86400)),
            (self.weekly, lambda point: _utc(point).isocalendar()[:2]),
            (self.monthly, lambda point: (_utc(point).year, _utc(point).month)),
            (self.yearly, lambda point: _utc(point).year),
        )
        for count, period in rules:
            seen: set[Hashable] = set()
            for point in newest_first:
                if len(seen) == count:
                    break
                if period(point) not in seen:
                    seen.add(period(point))
                    keep.add(point.id)
        if not any(count for count, _ in rules):
            keep = {point.id for point in newest_first}
        if self.age:
            keep -= {point.id for point in newest_first if now - point.at > self.age}
        keep |= {point.id for point in newest_first[:1]}
        keep |= {point.id for point in [p for p in newest_first if p.verified][:1]}
        return frozenset(point.id for point in newest_first if point.id not in keep)


def _parse_count(name: str, text: str) -> int:
    count = durations.whole_number(text)
    if count is None:
        raise InvalidValueError(f"{name} must be a whole number, as in {name}=7")
    return count


def _parse_age(text: str) -> float:
    try:
        # `age=6m` probably means months, and reading it as minutes would delete most backups.
        return durations.parse(text, months_in="mM")
    except InvalidValueError as error:
        raise type(error)(f"Cannot read the age. {error}") from error


def _utc(point: RetentionFacts) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(point.at, tz=datetime.UTC)
