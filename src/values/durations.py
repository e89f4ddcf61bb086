"""Durations such as `90s`, `1h30m`, `1.5 hours` and `daily`."""

from __future__ import annotations

import re
from collections.abc import Sequence

from values.invalid import AmbiguousValueError, InvalidValueError

MINUTE, HOUR, DAY = 60, 3600, 86400
WEEK = 7 * DAY
MONTH = 30 * DAY
YEAR = 365 * DAY
MAX_SECONDS = 10**15
"""The longest duration, in seconds. Longer values are capped, so that they can be stored."""

_UNITS = {
    name: seconds
    for seconds, names in {
        1: "s sec secs second seconds",
        MINUTE: "m min mins minute minutes",
        HOUR: "h hr hrs hour hours",
        DAY: "d day days",
        WEEK: "w wk wks week weeks",
        MONTH: "mo month months",
        YEAR: "y yr yrs year years",
    }.items()
    for name in names.split()
}
_UNIT_NAMES = {"s": "seconds", "min": "minutes", "h": "hours", "d": "days", "mo": "months"}
_USUAL_COUNTS = {"min": (1440, 1440), "h": (168, 24), "mo": (36, 12)}
"""The largest usual count of a unit, and the multiple in which people write a larger count."""
_PERIODS = {
    "minutely": MINUTE,
    "hourly": HOUR,
    "daily": DAY,
    "weekly": WEEK,
    "monthly": MONTH,
    "yearly": YEAR,
    "annually": YEAR,
}
# YAML turns an unquoted `off` or `no` into `false`.
_OFF = ("off", "none", "never", "disabled", "no", "false")
_TERM = re.compile(r"(\d{1,100}(?:\.\d{1,20})?|\.\d{1,20})\s*([a-z]+)\s*")
_EXAMPLES = "Use a duration such as 30s, 15min, 1h30m or 7d"


def parse(text: str, *, bare_unit: int | None = None, months_in: str = "M") -> float:
    """Return a duration in seconds. A month is 30 days, and a year is 365 days.

    Args:
        text: numbers with units, such as `1h 30min`, or a period, such as `daily` or `@daily`.
        bare_unit: the seconds in the unit that is assumed for a whole number without a unit, such
            as 3600 for hours. If it is None, such a number is rejected.
        months_in: the letters, out of `m` and `M`, that could mean months as well as minutes for
            this option. A duration whose only unit is such a letter is rejected as ambiguous.

    Raises:
        AmbiguousValueError: the unit is missing, or could be minutes or months.
        InvalidValueError: the text is not a duration.
    """
    text = text.strip()
    if period := _PERIODS.get(text.lower().removeprefix("@")):
        return float(period)
    if (number := whole_number(text)) is not None:
        if number and bare_unit is None:
            raise AmbiguousValueError(f"Add a unit, such as {number}s, {number}min or {number}h")
        return float(min(number * (bare_unit or 0), MAX_SECONDS))
    terms = _split_terms(text.lower())
    amount = terms[0][0]
    if terms == [(amount, "m")] and text[-1] in months_in and float(amount):
        raise AmbiguousValueError(f"Write {amount}min for minutes or {amount}mo for months")
    return float(min(sum(_term_seconds(*term) for term in terms), MAX_SECONDS))


def add_unit(text: str, units: Sequence[str], usual: tuple[float, float]) -> str:
    """Return a bare number with its only plausible unit, and any other text as it is.

    Args:
        text: a duration. 0 needs no unit.
        units: the units that the number may stand for, from the longest to the shortest. Only the
            shortest is ever assumed.
        usual: the shortest and the longest duration that is plausible for the option, in seconds.

    Raises:
        AmbiguousValueError: another unit is plausible. The message offers each reading.
    """
    if not (number := whole_number(text)):
        return text
    plausible = [unit for unit in units if _is_plausible(number, unit, usual)]
    is_hours_in_seconds = units[-1] == "s" and number % HOUR == 0
    if is_hours_in_seconds or plausible == [units[-1]]:
        return f"{number}{units[-1]}"
    offered = plausible if len(plausible) > 1 else [*plausible, units[-1]]
    spellings = (f"{number}{unit} for {_UNIT_NAMES[unit]}" for unit in offered)
    raise AmbiguousValueError(f"It needs a unit. Write {', or '.join(spellings)}")


def _is_plausible(number: int, unit: str, usual: tuple[float, float]) -> bool:
    largest, multiple = _USUAL_COUNTS.get(unit, (0, 1))
    is_usual_count = number <= largest or number % multiple == 0
    return is_usual_count and usual[0] <= number * _UNITS[unit] <= usual[1]


def whole_number(text: str) -> int | None:
    """Return the number that the text consists of, or None if it has anything but digits."""
    text = text.strip()
    return int(text) if re.fullmatch(r"\d{1,100}", text) else None


def is_off(text: str) -> bool:
    """Return whether the text is a word that turns a feature off."""
    return text.strip().lower() in _OFF


def format_seconds(seconds: float, *, days: bool = True) -> str:
    """Return whole seconds in a short form, such as `1d12h`.

    `days` allows the unit `d`, which etcd does not understand.
    """
    text = ""
    left = int(seconds)
    for name in "dhms" if days else "hms":
        count, left = divmod(left, _UNITS[name])
        text += f"{count}{name}" if count else ""
    return text or "0"


def _split_terms(text: str) -> list[tuple[str, str]]:
    """Return each amount with its unit. Raise InvalidValueError if any other text remains."""
    terms: list[tuple[str, str]] = []
    position = 0
    while (match := _TERM.match(text, position)) and match[2] in _UNITS:
        terms.append((match[1], match[2]))
        position = match.end()
    if not terms or position < len(text):
        raise InvalidValueError(_EXAMPLES)
    return terms


def _term_seconds(amount: str, unit: str) -> float:
    # Divide last, so that 1.1h is exactly 3960 seconds.
    whole, _, fraction = amount.partition(".")
    return int(whole + fraction) * _UNITS[unit] / 10 ** len(fraction)
