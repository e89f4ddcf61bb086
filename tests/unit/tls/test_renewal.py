"""When a certificate is due for renewal, and why."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tls import certificate, renewal

DAY = certificate.DAY


@settings(max_examples=1000, deadline=None)
@given(left=st.floats(-2, 1, allow_nan=False), lifetime=st.floats(1, 5000))
def test_renewal_is_due_in_the_last_third(left, lifetime):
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
def test_reason_names_what_changed(wanted, reason):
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
def test_clock_outside_ca_validity_renews_nothing(day, due):
    """Members with correct clocks accept the certificate, and renewing it would not help."""
    facts = certificate.Facts(
        "etcd-0", "ca", (), 10 * DAY, 100 * DAY, "f", "s", "c", chain_ends=3650 * DAY
    )
    assert bool(renewal.reason(facts, (), day * DAY)) == due
