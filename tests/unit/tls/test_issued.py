"""The databag format of the client certificates that were issued to operators."""

from __future__ import annotations

import json
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tls import issued
from tls.issued import IssuedCertificate

SAMPLE = IssuedCertificate("ab12", "operator", 1000, 2000, "etcd/0")

CERTIFICATES = st.builds(
    IssuedCertificate,
    st.from_regex(re.compile("[1-9a-f][0-9a-f]{0,39}"), fullmatch=True),
    st.text(st.characters(categories=("L", "N", "P")), min_size=1, max_size=64),
    st.integers(0, 10**11),
    st.integers(1, 10**11),
    st.from_regex(re.compile("[a-z]{1,8}/[0-9]{1,3}"), fullmatch=True),
    st.from_regex(re.compile("[0-9a-f]{0,16}"), fullmatch=True),
)


@given(st.lists(CERTIFICATES, max_size=20, unique_by=lambda one: one.serial))
def test_issued_list_round_trip(each):
    assert set(issued.read(issued.to_text(each))) == set(each)


def test_full_list_with_long_names_round_trip():
    """If the list were too large to read, none of its certificates could be revoked."""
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
def test_malformed_entries_are_skipped(text):
    assert issued.read(text) == ()


def test_entry_of_earlier_revision_has_no_signer():
    assert issued.read(json.dumps({"ab12": ["operator", 1000, 2000, "etcd/0"]})) == (SAMPLE,)


@given(st.text(max_size=200))
def test_any_text_is_read_without_error(text):
    issued.read(text)


def test_name_is_sanitized():
    (one,) = issued.read(json.dumps({"ab": ["a\x1b[2J", 1, 2, "etcd/0"]}))
    assert one.name.isprintable()


def test_shortened_list_keeps_every_valid_certificate():
    known = [IssuedCertificate(f"{n:x}", "x", n, 5000, "etcd/0") for n in range(1, 10)]
    assert set(issued.shorten(known, known[:5], 3)) == set(known[:5])
    assert set(issued.shorten(known, known[:2], 3)) == {*known[:2], known[-1]}


def test_latest_drops_only_duplicates_and_expired_entries():
    known = [IssuedCertificate(f"{n:x}", "x", n, 5000 - n, "etcd/0") for n in range(1, 600)]
    assert set(issued.latest(known)) == set(known)
    assert issued.latest([SAMPLE, SAMPLE]) == (SAMPLE,)
    assert issued.latest([SAMPLE], now=2000.0) == ()
