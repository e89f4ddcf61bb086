"""Weekly time windows, such as `01:00-05:00` and `Sat,Sun 10pm to 4am Europe/Berlin`."""

from __future__ import annotations

import datetime
import re

import msgspec

from values import times
from values.invalid import InvalidValueError

_EVERY_DAY = frozenset(range(7))
_MINUTES_PER_DAY = 24 * 60
_TIME = r"([0-9]{1,2})(?::([0-9]{2}))?(?: ?([ap])m)?"
_WINDOW = re.compile(rf"([a-z ,-]*?) ?(?:{_TIME}-{_TIME})? ?(?:utc|z)?")
_EXAMPLES = "Use a window such as 01:00-05:00 (in UTC) or Sat,Sun 22:00-04:00 Europe/Berlin"


class Window(msgspec.Struct, frozen=True):
    """A period that recurs on some days of the week. The default is always open.

    Attributes:
        days: the days on which it opens. Monday is 0.
        start: when it opens, in minutes after midnight.
        minutes: how long it stays open. It may close on the next day.
        zone: the time zone of the days and times.
    """

    days: frozenset[int] = _EVERY_DAY
    start: int = 0
    minutes: int = _MINUTES_PER_DAY
    zone: datetime.tzinfo = datetime.UTC

    def is_open(self, now: float) -> bool:
        """Return whether a Unix time is inside the window."""
        # Shift the wall-clock time so that the window opens at midnight.
        local = datetime.datetime.fromtimestamp(now, self.zone)
        shifted = local - datetime.timedelta(minutes=self.start)
        return shifted.weekday() in self.days and 60 * shifted.hour + shifted.minute < self.minutes


def parse(text: str) -> Window:
    """Parse days, a range of times, or both, and an optional zone. Empty means any time."""
    words = text.split()
    zone = times.parse_zone(words.pop()) if words and "/" in words[-1] else datetime.UTC
    text = " ".join(words).lower().replace("\u2013", "-").replace(" to ", "-")
    match = _WINDOW.fullmatch(re.sub(r" ?([,-]) ?", r"\1", text))
    if match is None:
        raise InvalidValueError(_EXAMPLES)
    days = _parse_days(match[1])
    if match[2] is None:
        return Window(days, zone=zone)
    if bool(match[4]) != bool(match[7]):
        raise InvalidValueError("Write am or pm after both times, as in 2am-4am")
    start = _parse_time(*match.group(2, 3, 4))
    end = _parse_time(*match.group(5, 6, 7))
    if start == end:
        raise InvalidValueError(
            "The window opens and closes at the same time. Use two different times"
        )
    minutes = (end - start) % _MINUTES_PER_DAY or _MINUTES_PER_DAY
    return Window(days, start % _MINUTES_PER_DAY, minutes, zone)


def _parse_time(hour: str, minute: str | None, half_day: str | None) -> int:
    hours = times.hour_of_day(int(hour), half_day)
    minutes = int(minute or 0)
    if minutes > 59 or 60 * hours + minutes > _MINUTES_PER_DAY:
        raise InvalidValueError("Use times from 00:00 to 24:00")
    return 60 * hours + minutes


def _parse_days(text: str) -> frozenset[int]:
    days: set[int] = set()
    for part in text.replace(",", " ").split():
        first, dash, last = part.partition("-")
        start = _parse_day(first)
        count = (_parse_day(last) - start) % 7 + 1 if dash else 1
        days.update((start + offset) % 7 for offset in range(count))
    return frozenset(days) or _EVERY_DAY


def _parse_day(word: str) -> int:
    if number := times.position(word, times.WEEKDAYS):
        return number - 1
    raise InvalidValueError(_EXAMPLES)
