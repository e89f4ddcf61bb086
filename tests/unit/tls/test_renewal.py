"""When a certificate is due for renewal."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tls import certificate, renewal

DAY = certificate.DAY


def valid(first_day: float, last_day: float) -> certificate.Facts:
    """Return the facts of a certificate whose CA is valid from day -10 for a century."""
    period = first_day * DAY, last_day * DAY
    return certificate.Facts(
        "etcd-0", "ca", (), *period, "f", "s", "c", (), "1", -10 * DAY, 36500 * DAY
    )


@settings(max_examples=1000, deadline=None)
@given(left=st.floats(-2, 1, allow_nan=False), lifetime=st.floats(1, 5000))
def test_renewal_is_due_in_the_last_third(left, lifetime):
    facts = valid(0, lifetime)
    now = lifetime * DAY * (1 - left)
    due = renewal.needs_renewal(facts, now)
    if abs(left - renewal.FRACTION) > 1e-9:
        assert due == (left < renewal.FRACTION)


def test_certificate_from_the_future_is_renewed():
    facts = valid(0, 100)
    assert renewal.needs_renewal(facts, -1.0) and not renewal.needs_renewal(facts, DAY)


@pytest.mark.parametrize(("left", "due"), [(2 * 3600, False), (3000, True), (-5, True)])
def test_expiring_certificate_is_replaced(left, due):
    facts = valid(0, 365)
    assert renewal.is_expiring(facts, facts.not_after - left) is due


@pytest.mark.parametrize(("day", "due"), [(-1000, False), (5, True), (20, False), (40000, False)])
def test_clock_outside_ca_validity_renews_nothing(day, due):
    """Members with correct clocks accept the certificate, and renewing it would not help."""
    facts = valid(10, 100)
    assert renewal.needs_renewal(facts, day * DAY) == due
