from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tls import certificate, renewal

DAY = certificate.DAY


@settings(max_examples=1000, deadline=None)
@given(left=st.floats(-2, 1, allow_nan=False), lifetime=st.floats(1, 5000))
def test_given_any_age_when_judged_then_due_in_the_last_third(left, lifetime):
    facts = certificate.Facts("etcd-0", "ca", ("a",), 0.0, lifetime * DAY, "f", "s", "c")
    now = lifetime * DAY * (1 - left)
    due = renewal.reason(facts, ["a"], now)
    if abs(left - renewal.FRACTION) > 1e-9:
        assert bool(due) == (left < renewal.FRACTION)


@pytest.mark.parametrize(
    ("wanted", "reason"),
    [
        ({}, ""),
        ({"sans": ["b", "a"]}, ""),
        ({"sans": ["a"]}, "the addresses changed"),
        ({"uris": ()}, ""),
        ({"uris": ("urn:one",)}, "the generation changed"),
        ({"sans": ["a", "b", "c"]}, "the addresses changed"),
        ({"signer": "other"}, "the CA changed"),
        ({"common_name": "etcd-1"}, "it is for etcd-0"),
        ({"facts": None}, "there is none"),
        ({"now": -1.0}, "it is not valid yet, because the clock was ahead when it was issued"),
    ],
)
def test_given_a_fresh_certificate_when_judged_then_due_for_one_reason(wanted, reason):
    facts = certificate.Facts("etcd-0", "ca", ("a", "b"), 0.0, 100 * DAY, "f", "s", "c")
    arguments = {
        "facts": facts,
        "sans": ["a", "b"],
        "now": DAY,
        "signer": "s",
        "common_name": "etcd-0",
        **wanted,
    }
    assert renewal.reason(**arguments) == reason


@pytest.mark.parametrize(("day", "due"), [(-1000, False), (5, True), (20, False), (9000, False)])
def test_given_a_clock_that_no_authority_can_sign_for_when_judged_then_it_stays(day, due):
    """Members whose clocks are right believe it; another one would be valid no sooner."""
    facts = certificate.Facts(
        "etcd-0", "ca", (), 10 * DAY, 100 * DAY, "f", "s", "c", chain_ends=3650 * DAY
    )
    assert bool(renewal.reason(facts, (), day * DAY)) == due
