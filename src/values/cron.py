"""Cron expressions with five fields, evaluated in UTC."""

from __future__ import annotations

import datetime
import functools
import itertools
import re
from collections.abc import Iterator

from values.durations import DAY, YEAR
from values.invalid import AmbiguousValueError, InvalidValueError

_FIELDS = "minute hour day month weekday"
# The intervals between a cron expression's runs are measured from this fixed date, so that every
# unit and every hook gets the same result.
_START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC).timestamp()
_LEAP_CYCLE = 4 * YEAR + DAY


def is_expression(text: str) -> bool:
    """Return whether the text is meant as a cron expression rather than as a duration."""
    words = text.split()
    return "*" in text or (
        len(words) >= 5 and all(re.fullmatch(r"[0-9,/-]+", word) for word in words[:2])
    )


def parse(text: str) -> str:
    """Return the expression with single spaces between its fields.

    Raises:
        AmbiguousValueError: it runs every minute of certain hours or days, which is rarely meant.
        InvalidValueError: the expression is malformed, or never matches.
    """
    fields = text.split()
    if fields and "=" in fields[0]:
        raise InvalidValueError("Cron expressions are in UTC. Remove the time zone")
    if len(fields) != 5:
        raise InvalidValueError(f"A cron expression has five fields: {_FIELDS}")
    expression = " ".join(fields)
    if next(_runs(expression, _START), None) is None:
        raise InvalidValueError("No date matches this cron expression")
    (minute, hour, dates) = expression.split(" ", 2)
    if minute == "*" and set(fields) != {"*"}:
        raise AmbiguousValueError(
            f"Write '0 {'0' if hour == '*' else hour} {dates}' for once at those times, or "
            f"'0-59 {hour} {dates}' for every minute of them"
        )
    return expression


def next_run(expression: str, after: float) -> float:
    """Return the first run of a parsed expression after a time. Both are Unix times."""
    return next(_runs(expression, after))


@functools.cache
def gap_range(expression: str) -> tuple[float, float]:
    """Return the shortest and longest time between two runs of a parsed expression, in seconds.

    The times of day and the dates are independent, so they are enumerated separately: one day of
    times, and four years of dates.
    """
    minute, hour, dates = expression.split(" ", 2)
    times = list(
        itertools.takewhile(
            lambda run: run < _START + DAY, _runs(f"{minute} {hour} * * *", _START - 1)
        )
    )
    gaps = {later - earlier for earlier, later in itertools.pairwise(times)}
    for earlier, later in itertools.pairwise(_runs(f"0 0 {dates}", _START - 1)):
        gaps.add(later - earlier - (times[-1] - times[0]))
        if dates == "* * *" or later > _START + _LEAP_CYCLE:
            break
    return min(gaps), max(gaps)


def _runs(expression: str, after: float) -> Iterator[float]:
    import cronsim  # Most deployments use an interval, and never need it.

    start = datetime.datetime.fromtimestamp(after, tz=datetime.UTC)
    try:
        runs = cronsim.CronSim(expression, start)
    except (cronsim.CronSimError, ValueError) as error:
        raise InvalidValueError(f"{error} in the cron expression ({_FIELDS})") from error
    return (run.timestamp() for run in runs)
