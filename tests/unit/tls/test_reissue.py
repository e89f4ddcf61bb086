"""When the request to EasyRSA changes."""

from __future__ import annotations

import time

import pytest

from tls import renewal
from tls.ca import CA
from tls.certificate import DAY

CERT = CA.create("easyrsa").sign("etcd-0", days=825).cert


@pytest.mark.parametrize("offered", [CERT, b"", b"garbage"], ids=["new", "none", "garbage"])
@pytest.mark.parametrize("current", ["", "renewal-5.invalid"])
def test_request_stays_unless_a_certificate_is_due(offered, current):
    assert renewal.choose_marker(current, offered, time.time()) == current


@pytest.mark.parametrize("age", [560, 900])
def test_due_certificate_is_requested_once_a_day(age):
    now = time.time() + age * DAY
    first = renewal.choose_marker("", CERT, now)
    assert renewal.MARKER.fullmatch(first)
    assert renewal.choose_marker(first, CERT, now + DAY - 5) == first
    assert renewal.choose_marker(first, CERT, now + DAY) != first
    assert renewal.choose_marker(first, CERT, now - 2 * DAY) != first  # The clock was ahead.
