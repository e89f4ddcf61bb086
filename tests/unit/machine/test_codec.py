"""Records survive a round trip through JSON, and values outside their bounds are rejected."""

from __future__ import annotations

import enum
import json
import re
from typing import NamedTuple

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from machine import codec
from machine.untrusted import InputError


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Point(msgspec.Struct, frozen=True):
    x: int
    y: int = 0


class Pair(NamedTuple):
    x: int
    y: int


class Record(msgspec.Struct, frozen=True):
    name: str
    colour: Colour = Colour.RED
    at: float = 0.0
    flag: bool = False
    id: int | None = None
    points: tuple[Point, ...] = ()
    pair: tuple[str, int] = ("", 0)
    last: Pair | None = None
    sizes: dict[str, int] = msgspec.field(default_factory=dict[str, int])
    note: str = ""


class Size(msgspec.Struct, frozen=True):
    x: int = 3


FORMS = {"id": codec.Form(hexadecimal=True)}
CODEC = codec.Codec(Record, FORMS)
SPARSE = codec.Codec(Record, FORMS, sparse=True)
NUMBERS = st.integers(0, 2**64 - 1)
TEXTS = st.text(max_size=8).filter(str.isprintable)
POINTS = st.builds(Point, NUMBERS, NUMBERS)
RECORDS = st.builds(
    Record,
    TEXTS,
    st.sampled_from(Colour),
    st.floats(0, 1e15),
    st.booleans(),
    st.none() | NUMBERS,
    st.lists(POINTS, max_size=3).map(tuple),
    st.tuples(TEXTS, NUMBERS),
    st.none() | st.builds(Pair, NUMBERS, NUMBERS),
    st.dictionaries(TEXTS, NUMBERS, max_size=3),
    TEXTS,
)


@given(RECORDS, st.sampled_from([CODEC, SPARSE]))
def test_record_round_trips(record, either):
    assert either.read_json(either.to_json(record)) == record


def test_record_is_stored_as_plain_json():
    stored = json.loads(CODEC.to_json(Record("a", id=255, last=Pair(1, 2))))
    assert stored["id"] == "ff" and stored["last"] == [1, 2] and stored["colour"] == "red"
    assert json.loads(SPARSE.to_json(Record("a", points=(Point(1),)))) == {
        "name": "a",
        "points": [{"x": 1, "y": 0}],
    }


def test_unknown_keys_are_ignored():
    assert CODEC.read({"name": "a", "invented": [1]}) == Record("a")


@pytest.mark.parametrize(
    ("raw", "problem"),
    [
        ({}, "name is missing"),
        ({"name": None}, "name is invalid"),
        ({"name": 7}, "name is invalid"),
        ({"name": "a\x1b[2J"}, "name is invalid"),
        ({"name": "a" * 5000}, "name is invalid"),
        ({"name": "a", "colour": "green"}, "colour is invalid"),
        ({"name": "a", "colour": []}, "colour is invalid"),
        ({"name": "a", "at": "0"}, "at is invalid"),
        ({"name": "a", "at": True}, "at is invalid"),
        ({"name": "a", "at": -1}, "at is invalid"),
        ({"name": "a", "flag": 1}, "flag is invalid"),
        ({"name": "a", "id": 7}, "id is invalid"),
        ({"name": "a", "id": "0x7"}, "id is invalid"),
        ({"name": "a", "points": {}}, "points is invalid"),
        ({"name": "a", "points": [{"y": 1}]}, "x is missing"),
        ({"name": "a", "points": [{"x": 1 << 64}]}, "x is invalid"),
        ({"name": "a", "points": [{"x": 1}] * 1001}, "points is invalid"),
        ({"name": "a", "pair": ["b"]}, "pair is invalid"),
        ({"name": "a", "pair": ["b", 1, 2]}, "pair is invalid"),
        ({"name": "a", "last": [1]}, "last is invalid"),
        ({"name": "a", "last": [1, 2, 3]}, "last is invalid"),
        ({"name": "a", "last": [1, -2]}, "y is invalid"),
        ({"name": "a", "points": [{"x": 1.0}]}, "x is invalid"),
        ({"name": "a", "sizes": {"b\n": 1}}, "sizes is invalid"),
        ({"name": "a", "sizes": {"b": "1"}}, "sizes is invalid"),
        ({"name": "\ud800"}, "name is invalid"),
        ({"name": "a", "sizes": {"b": -1}}, "sizes is invalid"),
        ({"name": "a", "sizes": [["b", 1]]}, "sizes is invalid"),
    ],
)
def test_error_names_the_field(raw, problem):
    with pytest.raises(InputError, match=f"^field {problem}$"):
        CODEC.read(raw)


@pytest.mark.parametrize(
    "raw",
    [
        {"name": "hunter2\n"},
        {"name": "a", "colour": "hunter2"},
        {"name": "a", "colour": "hunter2\ud800"},
        {"name": "a", "sizes": {"hunter2": None}},
        ["hunter2"],
    ],
)
def test_error_omits_the_value(raw):
    with pytest.raises(InputError) as caught:
        CODEC.read(raw)
    assert "hunter2" not in str(caught.value)
    assert caught.value.__cause__ is None


def test_form_limits_apply_to_strings_and_numbers():
    forms = {
        "name": codec.Form(re.compile("[a-z]+"), allow_empty=True),
        "note": codec.Form(sanitize=True, max_length=5),
        "at": codec.Form(minimum=-5, maximum=5),
    }
    strict = codec.Codec(Record, forms)
    assert (
        strict.read({"name": "", "note": "a\x1bb", "at": -5}).note == "a\N{REPLACEMENT CHARACTER}b"
    )
    assert strict.read({"name": "abc", "note": "abcdefgh"}).note == "abcd…"
    for raw in ({"name": "a1"}, {"name": "a\n"}, {"name": "a", "at": 6}):
        with pytest.raises(InputError):
            strict.read(raw)
    free = codec.Codec(Record, otherwise=codec.Form(any_text=True, max_length=8))
    assert free.read({"name": "a\nb"}).name == "a\nb"
    with pytest.raises(InputError):
        free.read({"name": "a" * 9})


class Holder(msgspec.Struct, frozen=True):
    points: tuple[Point, ...]
    owner: str


def test_fields_can_be_renamed_or_left_out():
    forms = {"points": codec.Form(sparse=True)}
    holder = codec.Codec(Holder, forms, names={"points": "old"}, without=("owner",))
    stored = {"old": [{"x": 7}]}
    assert json.loads(holder.to_json(Holder((Point(7),), "me"))) == stored
    assert holder.read({**stored, "owner": "other"}, owner="me") == Holder((Point(7),), "me")
    with pytest.raises(InputError, match="field old is invalid"):
        holder.read({"old": 7}, owner="me")


class Marker(msgspec.Struct, frozen=True):
    label: str
    point: Point


def test_flat_record_stores_its_parts_in_one_object():
    flat = codec.Codec(Marker, {"y": codec.Form(maximum=9)}, names={"x": "left"}, flat=True)
    stored = {"label": "a", "left": 7, "y": 8}
    assert json.loads(flat.to_json(Marker("a", Point(7, 8)))) == stored
    assert flat.read(stored) == Marker("a", Point(7, 8))
    assert flat.read({"label": "a", "left": 7}) == Marker("a", Point(7))
    for raw in ({"label": "a"}, stored | {"y": 10}, stored | {"left": "7"}):
        with pytest.raises(InputError, match=r"field (left|y) is"):
            flat.read(raw)
