"""Points in time: ISO 8601, Unix time, `2 hours ago`, and the output of common tools.

A time of day always needs a zone. The unit's zone is rarely the operator's, and a wrong guess
would restore the wrong data.
"""

from __future__ import annotations

import datetime
import re
import zoneinfo

from values import durations, lengths
from values.invalid import AmbiguousValueError, InvalidValueError

_LONGEST_ZONE = 64
_LONGEST = 200  # characters
_EXAMPLES = "Use a time such as 2026-12-18T19:00:00Z, '2026-12-18 20:00 +01:00' or '10 min ago'"
_NO_ZONE = "It has no time zone. Add UTC or an offset such as +01:00"
_TWO_ZONES = "It names two different time zones. Keep only one"

_MONTHS = (
    *("january", "february", "march", "april", "may", "june", "july"),
    *("august", "september", "october", "november", "december"),
)
WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_ZONES = {
    name: hours
    for hours, names in {
        -10: "hst",
        -9: "akst",
        -8: "akdt",
        -7: "mst pdt",
        -6: "mdt",
        -5: "est",
        -4: "edt",
        0: "z ut utc gmt wet",
        1: "bst cet west wat",
        2: "cest eet sast cat",
        3: "eest msk eat idt",
        5: "pkt",
        7: "wib",
        8: "hkt awst",
        9: "jst kst",
        9.5: "acst",
        10: "aest",
        10.5: "acdt",
        11: "aedt",
        12: "nzst",
        13: "nzdt",
    }.items()
    for name in names.split()
}
"""Hours east of UTC, for abbreviations that have one meaning in the tz database today."""
_AMBIGUOUS_ZONES = {
    "cst": "-06:00 (North America) or +08:00 (China)",
    "cdt": "-05:00 (North America) or -04:00 (Cuba)",
    "ist": "+05:30 (India), +02:00 (Israel) or +01:00 (Ireland)",
    "pst": "-08:00 (North America) or +08:00 (Philippines)",
}

# Matches a Unix time in seconds, or in milliseconds, microseconds or nanoseconds as in JSON logs.
# The seconds must have ten digits, which covers the years 2001 to 2286.
_UNIX = re.compile(r"@?([0-9]{10})(?:\.([0-9]{1,9})|((?:[0-9]{3}){0,3}))")
_ISO = re.compile(r"([0-9]{4})-?([0-9]{2})-?([0-9]{2})[t_]([0-9].*)")
_BASIC_CLOCK = re.compile(r"^([0-9]{2})([0-9]{2})([0-9]{2})?(?![0-9:])")
_CLOCK = re.compile(
    r"(?<!\S)([0-9]{1,2}):([0-9]{2})(?::([0-9]{2})(?:[.,]([0-9]+))?)?(?:\s*([ap])m\b)?(?![0-9:.])"
)
_DATE = re.compile(r"([0-9]{4})[-/]([0-9]{1,2})[-/]([0-9]{1,2})")
_OFFSET = re.compile(r"(?:utc|gmt)?([+-])([0-9]{1,2}?)(?::?([0-5][0-9]))?")
# Matches a name from the tz database, also in brackets as in RFC 9557.
_ZONE_NAME = re.compile(r"\[?\b([A-Za-z]{2,}(?:/[A-Za-z][A-Za-z0-9_+-]*)+)\]?")
# Matches an ISO 8601 time with a decimal fraction of an hour or a minute, such as `T12.30`. The
# fraction may be in the time of day or in the UTC offset.
_EARLY_FRACTION = re.compile(
    r"[0-9]{4}(?:-?[0-9]{2}-?[0-9]{2}|-?w[0-9]{2}(?:-?[0-9])?).(?:.*[+-])?"
    r"[0-9]{2}(?::?[0-9]{2})?[.,][0-9]"
)


def parse(text: str, now: float) -> float:
    """Return a point in time as Unix time. It may be in the future, but not before 1970.

    The Unix time `now` is the base of a relative time, and supplies a missing date or year.

    Raises:
        AmbiguousValueError: the zone is missing, or the text has several meanings.
        InvalidValueError: the text is not a time.
    """
    text = " ".join(text.split())
    if len(text) > _LONGEST:
        raise InvalidValueError(_EXAMPLES)
    if match := _UNIX.fullmatch(text):
        return float(f"{match[1]}.{match[2] or match[3] or 0}")
    if (age := _parse_age(text)) is not None:
        return max(now - age, 0.0)
    if _EARLY_FRACTION.match(text.lower()):
        # ISO 8601 reads 12.30 as 12:18, many people as 12:30, and Python as 12:00:00.30.
        raise AmbiguousValueError("Separate hours, minutes and seconds by colons, as in 12:30:00")
    if name := _ZONE_NAME.search(text):
        rest = text.replace(name[0], " ", 1).strip()
        moment = _parse_words(rest.lower(), now, parse_zone(name[1]))
    else:
        moment = _parse_iso(text) or _parse_words(text.lower(), now)
    return max(moment.timestamp(), 0.0)


def parse_zone(name: str) -> datetime.tzinfo:
    """Return the time zone with a name such as `Europe/Paris`, in any letter case."""
    lengths.check(name, _LONGEST_ZONE)  # `zoneinfo` recurses for each part of a name.
    try:
        return zoneinfo.ZoneInfo(name)
    except (LookupError, OSError, ValueError) as error:
        # Listing the zones is slow, so do it only if the letter case may be wrong.
        for known in zoneinfo.available_timezones():
            if known.lower() == name.lower():
                return zoneinfo.ZoneInfo(known)
        raise InvalidValueError(
            "This machine has no such time zone. Use a name from `timedatectl list-timezones`"
        ) from error


def _parse_age(text: str) -> float | None:
    """Return the seconds in `10m`, `-10m` or `10 minutes ago`, or None for any other form."""
    amount = re.sub(r"^-| ago$", "", text, flags=re.IGNORECASE)
    if not re.fullmatch(r"[0-9.].*[A-Za-z]", amount):
        return None
    try:
        return durations.parse(amount)
    except AmbiguousValueError:
        raise
    except InvalidValueError:
        return None


def _parse_iso(text: str) -> datetime.datetime | None:
    """Return an ISO 8601 time with a zone, in any form that this version of Python knows."""
    try:
        moment = datetime.datetime.fromisoformat(text.upper())
    except ValueError:
        return None
    return moment if moment.tzinfo else None


def _parse_words(text: str, now: float, place: datetime.tzinfo | None = None) -> datetime.datetime:
    """Return a time whose date, time of day and zone are separate words, in any order.

    `place` is a zone that the operator gave by its name, which is not part of `text`.
    """
    if iso := _ISO.fullmatch(text):
        rest = _BASIC_CLOCK.sub(lambda match: ":".join(filter(None, match.groups())), iso[4])
        text = f"{iso[1]}-{iso[2]}-{iso[3]} {rest}"
    clock = _CLOCK.search(text)
    if clock is None:
        if _DATE.fullmatch(text):
            raise AmbiguousValueError(f"Add a time of day and a zone, as in {text}T00:00:00Z")
        raise InvalidValueError(_EXAMPLES)
    words = f"{text[: clock.start()]} {text[clock.end() :]}".replace(",", " ").split()
    zone, words = _take_zone(words)
    try:
        today = datetime.datetime.fromtimestamp(now, zone or place or datetime.UTC).date()
        moment = datetime.datetime.combine(_parse_date(words, today), _time_of_day(clock), zone)
    except InvalidValueError:
        raise
    except ValueError as error:
        raise InvalidValueError(f"There is no such time: {error}") from error
    if place is not None:
        return _localize(moment, place)
    if zone is None:
        raise AmbiguousValueError(_NO_ZONE)
    return moment


def _localize(moment: datetime.datetime, place: datetime.tzinfo) -> datetime.datetime:
    """Return a local time in a named zone. If it has an offset, that must be the zone's."""
    # The two differ in the hour that is repeated or skipped when the clocks change.
    (before, after) = (moment.replace(tzinfo=place, fold=fold) for fold in (0, 1))
    if moment.tzinfo is not None:
        if moment.utcoffset() not in (before.utcoffset(), after.utcoffset()):
            raise AmbiguousValueError(_TWO_ZONES)
        return moment
    if before.utcoffset() != after.utcoffset():
        raise AmbiguousValueError(
            f"The clocks changed at that time. Write an offset instead: {before:%z} for before "
            f"the change, or {after:%z} for after it"
        )
    return before


def hour_of_day(hour: int, half_day: str | None) -> int:
    """Return an hour on the 24-hour clock. `half_day` is `a` for AM, `p` for PM, or None."""
    if half_day and not 1 <= hour <= 12:
        raise InvalidValueError("With AM or PM, the hour must be from 1 to 12")
    return hour % 12 + (12 if half_day == "p" else 0) if half_day else hour


def _time_of_day(clock: re.Match[str]) -> datetime.time:
    hour = hour_of_day(int(clock[1]), clock[5])
    microsecond = int((clock[4] or "").ljust(6, "0")[:6])
    return datetime.time(hour, int(clock[2]), int(clock[3] or 0), microsecond)


def _take_zone(words: list[str]) -> tuple[datetime.timezone | None, list[str]]:
    """Return the zone that the words name, if any, and the remaining words."""
    names = [word for word in words if word in _ZONES or word in _AMBIGUOUS_ZONES]
    offsets = [match for word in words if (match := _OFFSET.fullmatch(word))]
    rest = [word for word in words if word not in names and not _OFFSET.fullmatch(word)]
    minutes = {
        (int(match[2]) * 60 + int(match[3] or 0)) * (-1 if match[1] == "-" else 1)
        for match in offsets
    }
    # Go prints both an offset and a zone name, as in `+0800 CST`. An ambiguous name is accepted in
    # that case, because the offset identifies the zone.
    for name in names:
        if name in _ZONES:
            minutes.add(int(_ZONES[name] * 60))
        elif not offsets:
            raise AmbiguousValueError(
                f"{name.upper()} is the abbreviation of several time zones. Write an offset "
                f"instead: {_AMBIGUOUS_ZONES[name]}"
            )
    if len(minutes) > 1:
        raise AmbiguousValueError(_TWO_ZONES)
    if any(abs(offset) >= 24 * 60 for offset in minutes):
        raise InvalidValueError("An offset from UTC must be less than 24 hours")
    zone = datetime.timezone(datetime.timedelta(minutes=minutes.pop())) if minutes else None
    return zone, rest


def _parse_date(words: list[str], today: datetime.date) -> datetime.date:
    """Return the date that the words name, or today if there are none."""
    weekdays = [day for word in words if (day := position(word, WEEKDAYS))]
    words = [word for word in words if not position(word, WEEKDAYS)]
    if not words:
        date = today
    elif len(words) == 1 and (match := _DATE.fullmatch(words[0])):
        date = datetime.date(*map(int, match.groups()))
    else:
        date = _parse_named_month(words, today)
    if any(day != date.isoweekday() for day in weekdays):
        actual = WEEKDAYS[date.weekday()].title()
        raise AmbiguousValueError(f"{date} is a {actual}. Correct the date or the weekday")
    return date


def _parse_named_month(words: list[str], today: datetime.date) -> datetime.date:
    """Return a date such as `27 Dec 2026`. Without a year, return the nearest such date."""
    months = [month for word in words if (month := position(word, _MONTHS))]
    days = [int(word) for word in words if re.fullmatch("[0-9]{1,2}", word)]
    years = [int(word) for word in words if re.fullmatch("[0-9]{4}", word)]
    if len(months) != 1 or len(days) != 1 or len(years) > 1 or len(words) != 2 + len(years):
        raise InvalidValueError(_EXAMPLES)
    # Assume last year only if the date would be over six months ahead. A date that is only a
    # little ahead is more likely a typing error.
    last_year = months[0] - today.month > 6
    return datetime.date(years[0] if years else today.year - last_year, months[0], days[0])


def position(word: str, names: tuple[str, ...]) -> int:
    """Return the 1-based position of the month or weekday that a word names, or 0 if none.

    The word may be abbreviated.
    """
    found = (i for i, name in enumerate(names, 1) if len(word) >= 3 and name.startswith(word))
    return next(found, 0)
