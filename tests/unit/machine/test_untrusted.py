"""Limits on untrusted JSON, and the removal of terminal control characters."""

from __future__ import annotations

import io
import json
import logging
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from machine import untrusted
from machine.untrusted import InputError

VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.text()
    | st.floats(-1e9, 1e9),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=8,
)


@given(VALUES)
def test_json_round_trip(value):
    assert untrusted.json_value(json.dumps(value)) == value


@given(st.text(alphabet='[]{}"\\,:1a'))
def test_any_text_parses_or_raises_input_error(text):
    try:
        found = untrusted.json_value(text, depth=5)
    except InputError:
        return
    assert found == json.loads(text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[" * 100_000, "nested"),
        ('{"a":' * 17 + "1" + "}" * 17, "nested"),
        ("1" * 30, "too large"),
        ("1e999", "too large"),
        ("NaN", "not a finite number"),
        ("[1, -Infinity]", "not a finite number"),
        (" " * (1 << 21), "bytes"),
        (b"\xff\xfe", "not JSON"),
        ('"' + "\\" * 200_001, "not JSON"),
        ('"a' * 200_000, "not JSON"),
    ],
)
def test_json_beyond_limits_is_rejected_quickly(text, message):
    began = time.process_time()  # CPU time, because the machine may be busy
    with pytest.raises(InputError, match=message):
        untrusted.json_value(text)
    assert time.process_time() - began < 2


def test_brackets_in_strings_add_no_depth():
    assert untrusted.json_value('["' + "[{" * 50 + '\\"["]') == ["[{" * 50 + '"[']


@pytest.mark.parametrize(
    ("text", "read"), [("{}", untrusted.json_list), ("[]", untrusted.json_object)]
)
def test_wrong_json_type_is_rejected(text, read):
    with pytest.raises(InputError, match="not a JSON"):
        read(text, 5)


def test_long_list_is_rejected():
    assert untrusted.json_list("[1,2]", 2) == [1, 2]
    with pytest.raises(InputError, match="more than 2 entries"):
        untrusted.json_list("[1,2,3]", 2)


@given(st.text())
def test_printable_removes_control_characters(text):
    assert untrusted.printable(text, 50).isprintable()
    assert len(untrusted.printable(text, 50)) <= 50
    assert all(c.isprintable() or c in "\n\t" for c in untrusted.printable(text, lines=True))


def test_logs_have_no_control_characters():
    stream = io.StringIO()
    handler = logging.StreamHandler(stream)
    root = logging.getLogger()
    root.addHandler(handler)
    try:
        untrusted.sanitize_logs()
        logging.getLogger("x").warning("the remote says %s", "\x1b]0;owned\x07\u202e")
    finally:
        root.removeHandler(handler)
    assert stream.getvalue().startswith("the remote says ")
    assert stream.getvalue().rstrip("\n").isprintable()
