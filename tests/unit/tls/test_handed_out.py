"""Who was handed a client certificate, as databags tell it."""

from __future__ import annotations

import json
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tls import issued
from tls.issued import IssuedCertificate

ONE = IssuedCertificate("ab12", "operator", 1000, 2000, "etcd/0")

handed = st.builds(
    IssuedCertificate,
    st.from_regex(re.compile("[1-9a-f][0-9a-f]{0,39}"), fullmatch=True),
    st.text(st.characters(categories=("L", "N", "P")), min_size=1, max_size=64),
    st.integers(0, 10**11),
    st.integers(1, 10**11),
    st.from_regex(re.compile("[a-z]{1,8}/[0-9]{1,3}"), fullmatch=True),
    st.from_regex(re.compile("[0-9a-f]{0,16}"), fullmatch=True),
)


@given(st.lists(handed, max_size=20, unique_by=lambda one: one.serial))
def test_given_certificates_when_written_and_read_then_the_same(each):
    assert set(issued.read(issued.to_text(each))) == set(each)


def test_given_as_many_as_are_remembered_with_the_longest_names_when_read_then_the_same():
    """Else none of them could be revoked any more."""
    each = [
        IssuedCertificate(f"{(1 << 159) + n:x}", "\u0436" * 32, n, 10**10, "etcd/0", "f" * 16)
        for n in range(500)
    ]
    assert set(issued.read(issued.to_text(each))) == set(each)


@pytest.mark.parametrize(
    "text",
    [
        "", "{", "[]", "5", "{" * 5000, json.dumps({"ab": 5}), json.dumps({"ab": ["x", 1, 2]}),
        json.dumps({"zz": ["x", 1, 2, "etcd/0"]}), json.dumps({"ab": ["x", "1", 2, "etcd/0"]}),
        json.dumps({"ab": ["x", True, 2, "etcd/0"]}), json.dumps({"ab": ["x", 1, 2, "; rm"]}),
        json.dumps({"ab": ["x", 1, 1e400, "etcd/0"]}), json.dumps({"ab": ["x", -1, 2, "etcd/0"]}),
    ],
)  # fmt: skip
def test_given_what_is_none_when_read_then_it_is_left_out(text):
    assert issued.read(text) == ()


def test_given_what_an_earlier_revision_wrote_when_read_then_only_the_signer_is_not_known():
    assert issued.read(json.dumps({"ab12": ["operator", 1000, 2000, "etcd/0"]})) == (ONE,)


@given(st.text(max_size=200))
def test_given_any_text_when_read_then_no_error(text):
    issued.read(text)


def test_given_a_name_that_steers_a_terminal_when_read_then_it_is_printable():
    (one,) = issued.read(json.dumps({"ab": ["a\x1b[2J", 1, 2, "etcd/0"]}))
    assert one.name.isprintable()


def test_given_many_when_one_is_added_then_those_stay_that_end_last():
    known = [IssuedCertificate(f"{n:x}", "x", n, 5000 + n, "etcd/0") for n in range(1, 200)]
    new = IssuedCertificate("ffff", "new", 4000, 9000, "etcd/0")
    kept = issued.with_entry(known, new)
    assert len(kept) == 100
    assert kept[0] == new
    assert min(one.until for one in kept) == 5101
    assert issued.latest([ONE, ONE]) == (ONE,)
    assert issued.latest([ONE], now=2000.0) == ()
