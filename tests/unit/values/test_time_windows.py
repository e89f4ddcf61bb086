"""Weekly time windows."""

from __future__ import annotations

import datetime

import pytest

from values import windows
from values.invalid import InvalidValueError


def at(day: int, hour: int, minute: int = 0) -> float:
    """Return a Unix time. Day 1 is a Monday."""
    return datetime.datetime(2024, 1, day, hour, minute, tzinfo=datetime.timezone.utc).timestamp()


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("01:00-05:00", [at(1, 1), at(7, 4, 59)], [at(1, 0, 59), at(1, 5)]),
        ("Fri 22:30-04:00", [at(5, 22, 30), at(6, 3)], [at(5, 3), at(6, 23)]),
        ("Sat-Mon", [at(6, 0), at(1, 23, 59)], [at(2, 0), at(5, 23, 59)]),
        ("Tue 00:00-24:00", [at(2, 0), at(2, 23, 59)], [at(3, 0)]),
        ("", [at(3, 12)], []),
    ],
)
def test_window_opens_and_closes(text, inside, outside):
    window = windows.parse(text)
    assert all(map(window.is_open, inside))
    assert not any(map(window.is_open, outside))


@pytest.mark.parametrize(
    "text", [" SAT , sun  1:00 - 5:00 ", "saturday sunday 1-5", "Sat-Sun 01:00\u201305:00 UTC"]
)
def test_window_spellings_are_equivalent(text):
    assert windows.parse(text) == windows.parse("Sat,Sun 01:00-05:00")


@pytest.mark.parametrize(
    "text",
    ["01:00", "1:00-1:00", "25:00-26:00", "1:60-2:00", "night", "Mon-", "1-5 CET", "0 2 * * *"],
)
def test_invalid_window_is_rejected(text):
    with pytest.raises(InvalidValueError):
        windows.parse(text)
