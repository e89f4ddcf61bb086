"""Each parser reads an ordinary variation like the clean form, and rejects the rest cleanly."""

from __future__ import annotations

import contextlib
import datetime
import email.utils
import ipaddress
import itertools
import os
import subprocess

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from backup import schedule
from etcd.admin import membership
from values import cron, durations, options, sans, times
from values.durations import DAY, HOUR, YEAR
from values.invalid import AmbiguousValueError, InvalidValueError

UTC = datetime.UTC
NOON = datetime.datetime(2026, 12, 27, 12, tzinfo=UTC).timestamp()  # a Sunday
NOW = NOON + 8 * HOUR
LEVELS = {"info": (), "warn": ("warning",)}
SPACE = st.sampled_from(["", " ", "  ", "\t", "\n"])
CASE = st.sampled_from([str.lower, str.upper, str.title])

PARSERS = {
    "duration": durations.parse,
    "schedule": schedule.Schedule.parse,
    "retention": schedule.Retention.parse,
    "time": lambda text: times.parse(text, NOW),
    "member": lambda text: membership.parse_member(text, {10: "etcd-0", 16: ""}),
    "choice": lambda text: options.parse_choice(text, LEVELS),
    "sans": sans.parse,
}
FRAGMENTS = (
    *[
        "0",
        "1",
        "12",
        "30",
        "99",
        "2026",
        "9999",
        "0000",
        "h",
        "m",
        "M",
        "d",
        ".",
        ",",
        ":",
        "-",
        "+",
        "/",
        "*",
        "=",
        "@",
        "T",
        "Z",
        "#",
        "[",
        "]",
        "L",
    ],
    *(
        "2026-12-27",
        "12:00",
        "Dec",
        "Sun",
        "PM",
        "UTC",
        "Europe/Paris",
        "ago",
        "age=",
        "last=",
        "DNS:",
        "0x",
    ),
    *(" ", " ", " * ", "\n", "\x00", "\u0664", "\u00b2", "\u0130", "9" * 400),
)


@pytest.mark.parametrize("kind", PARSERS)
@settings(max_examples=200)
@given(text=st.lists(st.sampled_from(FRAGMENTS), max_size=10).map("".join) | st.text(max_size=20))
def test_parser_raises_only_its_own_error(kind, text):
    try:
        PARSERS[kind](text)
    except InvalidValueError as error:
        assert str(error).isprintable()
        assert len(str(error)) < 600


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        *(("1h30m", 5400), ("1 hour", 3600), ("15min", 900), ("1.5h", 5400), ("1.1h", 3960)),
        *(("7D", 7 * DAY), ("daily", DAY), ("@hourly", HOUR), ("1w", 7 * DAY), ("1y", YEAR)),
        *(("1H30M", 5400), ("1h 30min", 5400), (".5d", 12 * HOUR), ("6mo", 180 * DAY), ("0", 0)),
    ],
)
def test_duration_is_parsed(text, seconds):
    assert durations.parse(text) == seconds


@given(st.integers(0, 999), st.integers(0, 99), st.integers(0, 99), SPACE, CASE, st.data())
def test_duration_ignores_spelling(days, hours, minutes, space, case, data):
    units = (("d", "day", "days"), ("h", "hr", "hours"), ("m", "min", "minutes"))
    text = space + "".join(
        f"{amount}{space}{data.draw(st.sampled_from(names))}{space}"
        for amount, names in zip((days, hours, minutes), units, strict=True)
    )
    assert durations.parse(case(text)) == days * DAY + hours * HOUR + minutes * 60


@given(st.integers(0, 10**9), st.booleans())
def test_duration_format_round_trips(seconds, days):
    text = durations.format_seconds(seconds, days=days)
    assert durations.parse(text) == seconds
    assert days or "d" not in text


@pytest.mark.parametrize("text", ["7", "1M", "6 M"])
def test_ambiguous_duration_is_rejected(text):
    with pytest.raises(AmbiguousValueError):
        durations.parse(text)


@pytest.mark.parametrize("text", ["", "h", "-1h", "1h30", "1,5h", "1e3s", "1.5", "1 fortnight"])
def test_invalid_duration_is_rejected(text):
    with pytest.raises(InvalidValueError):
        durations.parse(text, bare_unit=1)


@pytest.mark.parametrize(
    ("text", "interval", "expression"),
    [
        (" OFF ", 0, ""),
        ("@daily", DAY, ""),
        ("1 d 2 h 3 m", DAY + 2 * HOUR + 180, ""),
        (" 30  2 * * *\n", DAY, "30 2 * * *"),
        ("* * * * *", 60, "* * * * *"),
        ("*/15 9-17 * * mon-fri", 2 * DAY + 15 * HOUR + 900, "*/15 9-17 * * mon-fri"),
        ("0 0 1 * *", 31 * DAY, "0 0 1 * *"),
        ("0 0 29 2 *", 4 * YEAR + DAY, "0 0 29 2 *"),
        ("0 0 1 jan sun", 341 * DAY, "0 0 1 jan sun"),
    ],
)
def test_schedule_is_parsed(text, interval, expression):
    assert schedule.Schedule.parse(text) == schedule.Schedule(interval, expression)


@pytest.mark.parametrize(
    "text",
    ["", "9s", "* * * *", "0 0 2 * * *", "61 * * * *", "0 0 30 2 *", "CRON_TZ=CET 0 2 * * *"],
)
def test_invalid_schedule_is_rejected(text):
    with pytest.raises(InvalidValueError):
        schedule.Schedule.parse(text)


@settings(max_examples=30)
@given(
    st.sets(st.integers(0, 59), min_size=1, max_size=3),
    st.sets(st.integers(0, 23), min_size=1, max_size=3),
    st.sets(st.integers(0, 6), min_size=1, max_size=3),
    st.floats(0, 7 * DAY),
)
def test_cron_matches_a_calendar(minutes, hours, weekdays, offset):
    fields = [",".join(map(str, each)) for each in (minutes, hours, "*", "*", weekdays)]
    parsed = schedule.Schedule.parse(" ".join(fields))
    sunday = NOON - 12 * HOUR
    runs = sorted(
        sunday + (7 * week + day) * DAY + hour * HOUR + minute * 60
        for week, day, hour, minute in itertools.product(range(3), weekdays, hours, minutes)
    )
    last = sunday + offset
    due = schedule.next_backup_time(last, parsed.interval, "seed", parsed.cron)
    assert due == next(run for run in runs if run > last)
    gaps = [b - a for a, b in itertools.pairwise(runs)]
    assert (parsed.shortest_gap, parsed.interval) == (min(gaps), max(gaps))


def test_cron_does_not_repeat_the_run_just_taken():
    assert cron.next_run("0 12 * * *", NOON) == NOON + DAY


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("None", schedule.Retention()),
        ("last = 24", schedule.Retention(last=24)),
        ("yearly=3", schedule.Retention(yearly=3)),
        ("age=1y", schedule.Retention(age=YEAR)),
        ("AGE = 1 year 2 days; Daily=7,", schedule.Retention(daily=7, age=YEAR + 2 * DAY)),
    ],
)
def test_retention_is_parsed(text, expected):
    assert schedule.Retention.parse(text) == expected


@given(
    st.dictionaries(
        st.sampled_from(["last", "hourly", "daily", "weekly", "monthly", "yearly"]),
        st.integers(0, 999),
    ),
    SPACE,
    st.sampled_from([" ", ",", ", ", "\n", "; "]),
    CASE,
)
def test_retention_ignores_spelling(counts, space, separator, case):
    text = separator.join(f"{name}{space}={space}{count}" for name, count in counts.items())
    assert schedule.Retention.parse(case(text)) == schedule.Retention(**counts)


@pytest.mark.parametrize("text", ["age=6m", "age=6M", "none last=3", "last=2 4", "last=", "24"])
def test_invalid_retention_is_rejected(text):
    with pytest.raises(InvalidValueError):
        schedule.Retention.parse(text)


def test_retention_yearly_keeps_the_newest_of_each_year():
    points = [
        schedule.RetentionFacts(str(age), NOON - age * DAY) for age in (0, 100, 400, 500, 800)
    ]
    assert schedule.Retention(yearly=2).select_expired(points, NOON) == {"100", "500", "800"}


@pytest.mark.parametrize(
    "text",
    [
        *("2026-12-27 12:00:00 UTC", "2026-12-27T12:00Z", "20261227T120000Z", "2026/12/27 12:00z"),
        *("1798372800", "@1798372800", "1798372800.000000", "1798372800000", "1798372800000000"),
        *("8 hours ago", "8H AGO", "7h60m", "-8h", "2026-12-27T13:00:00 CET"),
        *("27 Dec 2026 12:00:00Z", "27 Dec 2026 13:00:00+01:00", "12:00:00Z"),  # juju status
        *("2026-12-27 12:00:00 +0000 UTC", "2026-12-27 20:00:00.000000000 +0800 CST"),  # Go
        *("Sun 2026-12-27 12:00:00 UTC", "2026-12-27T12:00:00+0000"),  # journalctl
        *("Dec 27 12:00:00 UTC", "December 27, 2026 12:00 pm GMT", "2026-12-27 17:30 UTC+5:30"),
    ],
)
def test_time_is_parsed(text):
    assert times.parse(text, NOW) == NOON


@pytest.mark.parametrize(
    ("text", "clean"),
    [
        ("2027-01-04 14:00:00 Europe/Paris", "2027-01-04T13:00Z"),
        ("2026-07-04T14:00 europe/paris", "2026-07-04T12:00Z"),
        ("2026/07/04 2:00 pm America/Argentina/Buenos_Aires", "2026-07-04T17:00Z"),
        ("2026-10-25T02:30:00+01:00[Europe/Paris]", "2026-10-25T01:30Z"),
        ("02:00 Asia/Tokyo", "2026-12-27T17:00Z"),  # It is already the 28th there.
    ],
)
def test_time_with_a_zone_name_is_parsed(text, clean):
    assert times.parse(text, NOW) == times.parse(clean, NOW)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("2026-10-25 02:30 Europe/Paris", r"\+0200 for before the change, or \+0100"),
        ("2026-03-29 02:30 Europe/Paris", "clocks changed"),
        ("2026-07-04 14:00 UTC Europe/Paris", "two different time zones"),
        ("2026-07-04 14:00 Europe/Pariss", "no such time zone"),
    ],
)
def test_unclear_time_with_a_zone_name_is_rejected(text, cause):
    with pytest.raises(InvalidValueError, match=cause):
        times.parse(text, NOW)


@given(
    st.integers(10**9, int(NOW)),
    st.integers(-12 * 4, 14 * 4),
    st.sampled_from(
        [
            "%Y-%m-%dT%H:%M:%S%z",
            "%Y%m%dT%H%M%S%z",
            "%Y-%m-%d %H:%M:%S %z",
            "%a %b %e %H:%M:%S %z %Y",
            "%a %d %b %Y %I:%M:%S %p %z",
            "%d %b %Y %H:%M:%S%z",
            "%A, %B %d, %Y %H:%M:%S %Z",
        ]
    ),
    SPACE,
    CASE,
)
def test_time_round_trips(at, quarters, form, space, case):
    zone = datetime.timezone(datetime.timedelta(minutes=15 * quarters))
    moment = datetime.datetime.fromtimestamp(at, zone)
    assert times.parse(space + case(moment.strftime(form)) + space, NOW) == at
    assert times.parse(email.utils.format_datetime(moment), NOW) == at


@pytest.mark.parametrize("zone", ["UTC0", "CET-1", "EST5", "<+0545>-5:45", "<-03>3"])
def test_time_reads_the_output_of_date(zone):
    environment = {"PATH": os.environ["PATH"], "TZ": zone, "LC_ALL": "C"}
    for flags in ([], ["-R"], ["-Ins"], ["-Iminutes"], ["--rfc-3339=ns"], ["+%s"]):
        command = ["date", f"--date=@{NOON:.0f}", *flags]
        printed = subprocess.check_output(command, env=environment, text=True)
        assert times.parse(printed, NOW) == NOON, printed


def test_time_without_a_year_can_be_last_year():
    assert times.parse("Dec 27 12:00:00 UTC", NOON + 10 * DAY) == NOON
    assert times.parse("Dec 28 12:00:00 UTC", NOW) == NOON + DAY


@pytest.mark.parametrize(
    "text",
    [
        *("2026-12-27T12.30Z", "2026-12-27 12.30 UTC", "2026-12-27T12:30.5Z", "20261227T12,5Z"),
        *("2026-12-27T12:00+01.30", "2026-12-27", "2026-12-27 12:00", "Dec 27 12:00:00", "1M ago"),
        *("Sun Dec 27 12:00:00 IST 2026", "Mon Dec 27 12:00:00 UTC 2026", "12:00 +01:00 UTC"),
    ],
)
def test_ambiguous_time_is_rejected(text):
    with pytest.raises(AmbiguousValueError):
        times.parse(text, NOW)


@pytest.mark.parametrize(
    "text",
    [
        *("", "10", "20261227", "daily", "yesterday", "2026-02-30 12:00 UTC", "25:00 UTC"),
        *("01/02/2026 12:00 UTC", "13:00 PM UTC", "12:00 +99", "27 Dec 26 12:00 UTC", "12:00 XYZ"),
    ],
)
def test_invalid_time_is_rejected(text):
    with pytest.raises(InvalidValueError):
        times.parse(text, NOW)


@given(
    st.lists(st.integers(2**40, 2**64 - 1), min_size=1, max_size=5, unique=True),
    st.sampled_from(
        [
            *("{0:x}", "{0:X}", "{0:016x}", "0X{0:016X}", "{0}"),
            *("my-etcd/{1}", "my-etcd-{1}", "MY-ETCD/{1}"),
        ]
    ),
    SPACE,
)
def test_member_lookup_ignores_spelling(ids, form, space):
    names = {member: f"my-etcd-{number}" for number, member in enumerate(ids)}
    for number, member in enumerate(ids):
        assert (
            membership.parse_member(space + form.format(member, number) + space, names) == member
        )


def test_member_id_rounded_by_juju_matches():
    names = {0x8E9E05C52164694D: "etcd-0", 0x91BC3C398FB3C146: "etcd-1"}
    assert membership.parse_member("10276657743932975000", names) == 0x8E9E05C52164694D


def test_ambiguous_member_id_is_rejected():
    names = {0x10: "etcd-0", 10: "etcd-1"}
    assert membership.parse_member("10", names) == 0x10
    with pytest.raises(AmbiguousValueError):
        membership.parse_member("010", names)


@pytest.mark.parametrize("text", ["", "1", "etcd", "etcd/2", "other/1", "0x"])
def test_unknown_member_is_rejected(text):
    with pytest.raises(InvalidValueError):
        membership.parse_member(text, {0xAB: "etcd-1", 0xCD: ""})


@given(st.sampled_from([("info", "info"), ("warn", "warn"), ("warning", "warn")]), SPACE, CASE)
def test_choice_ignores_spelling(pair, space, case):
    assert options.parse_choice(space + case(pair[0]) + space, LEVELS) == pair[1]


HOSTS = st.builds(
    "{}.{}".format,
    st.sampled_from(["etcd", "*", "{unit}", "{hostname}", "dns", "ip", "a-1"]),
    st.sampled_from(["lan", "example.com", "ip"]),
)


@given(
    st.lists(HOSTS | st.ip_addresses().map(str), max_size=5, unique=True),
    st.sampled_from(
        [
            " ".join,
            ", ".join,
            lambda entries: f"[{', '.join(entries)}]",
            lambda entries: "".join(f"- {entry}  # a comment\n" for entry in entries),
            yaml.safe_dump,
            lambda entries: yaml.safe_dump(entries, default_flow_style=True),
        ]
    ),
    st.data(),
)
def test_sans_ignore_spelling(entries, join, data):
    spelled = []
    for entry in entries:
        forms = ["{}", "{}.", "DNS:{}", "dns: {}."]
        with contextlib.suppress(ValueError):
            ipaddress.ip_address(entry)
            forms = ["{}", "[{}]", "IP:{}", "IP Address:{}"]
        spelled.append(data.draw(st.sampled_from(forms)).format(entry))
    assert sans.parse(join(spelled)) == tuple(entries)


@pytest.mark.parametrize(
    "text", ["DNS:10.0.0.1", "IP:etcd.lan", "DNS:", "URI:a", "a..", ".", "a#b"]
)
def test_invalid_sans_are_rejected(text):
    with pytest.raises(InvalidValueError):
        sans.parse(text)
