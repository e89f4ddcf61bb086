"""Weekly time windows."""

from __future__ import annotations

import datetime

import pytest

from values import windows
from values.invalid import InvalidValueError


def at(day: int, hour: int, minute: int = 0) -> float:
    """Return a Unix time. Day 1 is a Monday."""
    return datetime.datetime(2024, 1, day, hour, minute, tzinfo=datetime.UTC).timestamp()


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("01:00-05:00", [at(1, 1), at(7, 4, 59)], [at(1, 0, 59), at(1, 5)]),
        ("Fri 22:30-04:00", [at(5, 22, 30), at(6, 3)], [at(5, 3), at(6, 23)]),
        ("Sat-Mon", [at(6, 0), at(1, 23, 59)], [at(2, 0), at(5, 23, 59)]),
        ("Tue 00:00-24:00", [at(2, 0), at(2, 23, 59)], [at(3, 0)]),
        ("Mon-Fri 2am-4am", [at(1, 2), at(5, 3, 59)], [at(1, 4), at(1, 14), at(6, 3)]),
        ("11:30 PM to 12am", [at(1, 23, 30)], [at(1, 11, 45), at(2, 0)]),
        ("12pm-1pm", [at(1, 12)], [at(1, 0), at(1, 13)]),
        ("02:00 to 04:00", [at(1, 2)], [at(1, 4)]),
        ("02:00-04:00 Europe/Berlin", [at(1, 1), at(1, 2, 59)], [at(1, 0, 59), at(1, 3)]),
        ("Tue asia/tokyo", [at(1, 15)], [at(1, 14, 59), at(2, 15)]),
        ("", [at(3, 12)], []),
    ],
)
def test_window_opens_and_closes(text, inside, outside):
    window = windows.parse(text)
    assert all(map(window.is_open, inside))
    assert not any(map(window.is_open, outside))


def test_window_follows_daylight_saving_time():
    window = windows.parse("02:00-04:00 Europe/Berlin")
    july = datetime.datetime(2024, 7, 1, tzinfo=datetime.UTC).timestamp()
    assert [window.is_open(july + 3600 * hour) for hour in range(3)] == [True, True, False]


@pytest.mark.parametrize(
    "text", [" SAT , sun  1:00 - 5:00 ", "saturday sunday 1-5", "Sat-Sun 01:00\u201305:00 UTC"]
)
def test_window_spellings_are_equivalent(text):
    assert windows.parse(text) == windows.parse("Sat,Sun 01:00-05:00")


@pytest.mark.parametrize(
    "text",
    [
        "01:00",
        "1:00-1:00",
        "25:00-26:00",
        "1:60-2:00",
        "night",
        "Mon-",
        "1-5 CET",
        "0 2 * * *",
        "2-4pm",
        "13am-2pm",
        "1-5 Europe/Atlantis",
        "1-5 /etc/passwd",
        "1-5 Europe/",
        "Sat/Sun",
    ],
)
def test_invalid_window_is_rejected(text):
    with pytest.raises(InvalidValueError):
        windows.parse(text)
