"""Weekly time windows in UTC, such as `01:00-05:00` and `Sat,Sun 22:00-04:00`."""

from __future__ import annotations

import dataclasses
import datetime
import re

from values.invalid import InvalidValueError

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_EVERY_DAY = frozenset(range(7))
_MINUTES_PER_DAY = 24 * 60
_TIME = r"([0-9]{1,2})(?::([0-9]{2}))?"
_WINDOW = re.compile(rf"([a-z ,-]*?) ?(?:{_TIME}-{_TIME})? ?(?:utc|z)?")
_EXAMPLES = "Use a window in UTC, such as 01:00-05:00 or Sat,Sun 22:00-04:00"


@dataclasses.dataclass(frozen=True)
class Window:
    """A period that recurs on some days of the week. The default is always open.

    Attributes:
        days: the days on which it opens. Monday is 0.
        start: when it opens, in minutes after midnight.
        minutes: how long it stays open. It may close on the next day.
    """

    days: frozenset[int] = _EVERY_DAY
    start: int = 0
    minutes: int = _MINUTES_PER_DAY

    def is_open(self, now: float) -> bool:
        """Return whether a Unix time is inside the window."""
        # Shift the time so that the window opens at midnight.
        shifted = datetime.datetime.fromtimestamp(now - 60 * self.start, datetime.timezone.utc)
        return shifted.weekday() in self.days and 60 * shifted.hour + shifted.minute < self.minutes


def parse(text: str) -> Window:
    """Parse days, a range of times, or both. An empty text means any time.

    Raises:
        InvalidValueError: the text is not a window.
    """
    text = re.sub(r" ?([,-]) ?", r"\1", " ".join(text.lower().replace("\u2013", "-").split()))
    match = _WINDOW.fullmatch(text)
    if match is None:
        raise InvalidValueError(_EXAMPLES)
    days = _parse_days(match[1])
    if match[2] is None:
        return Window(days)
    start, end = _parse_time(match[2], match[3]), _parse_time(match[4], match[5])
    if start == end:
        raise InvalidValueError(
            "The window opens and closes at the same time. Use two different times"
        )
    minutes = (end - start) % _MINUTES_PER_DAY or _MINUTES_PER_DAY
    return Window(days, start % _MINUTES_PER_DAY, minutes)


def _parse_time(hour: str, minute: str | None) -> int:
    minutes = int(minute or 0)
    if minutes > 59 or 60 * int(hour) + minutes > _MINUTES_PER_DAY:
        raise InvalidValueError("Use times from 00:00 to 24:00")
    return 60 * int(hour) + minutes


def _parse_days(text: str) -> frozenset[int]:
    days: set[int] = set()
    for part in text.replace(",", " ").split():
        first, dash, last = part.partition("-")
        start = _parse_day(first)
        count = (_parse_day(last) - start) % 7 + 1 if dash else 1
        days.update((start + offset) % 7 for offset in range(count))
    return frozenset(days) or _EVERY_DAY


def _parse_day(word: str) -> int:
    for number, name in enumerate(_DAYS):
        if len(word) >= 3 and name.startswith(word):
            return number
    raise InvalidValueError(_EXAMPLES)
