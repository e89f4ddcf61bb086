"""The endpoints in a tarball of credentials."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace

import pytest

import errors
from cluster.model.view import Member
from hook.context import client_endpoints
from support.unit_records import make_unit

URLS = tuple(f"https://10.0.0.{number}:2379" for number in range(3))


@pytest.mark.parametrize(("responds", "expected"), [(True, URLS), (False, URLS[:2])])
def test_tarball_prefers_etcd_to_outdated_reports(responds, expected):
    def ask():
        if not responds:
            raise errors.UnreachableError("down")
        return SimpleNamespace(members=[Member(n, f"etcd-{n}", (), (URLS[n],)) for n in range(3)])

    reported = {"started": True, "voters": ("etcd/0", "etcd/1")}
    units = [make_unit(f"etcd/{n}", client_url=URLS[n], **reported) for n in range(3)]
    node = SimpleNamespace(
        peers=SimpleNamespace(units=lambda: units, state=dict),
        state=SimpleNamespace(me=units[0]),
        client=lambda: contextlib.nullcontext(SimpleNamespace(members=ask)),
    )
    assert client_endpoints.archive_urls(node) == expected
