"""Reading the connected peers from etcd's metrics."""

from __future__ import annotations

import types

import pytest

from etcd.admin import peer_links
from etcd.client import https


@pytest.mark.parametrize(("count", "expected"), [(0, set()), (1, {0xB2}), (2, {0xB2})])
def test_any_positive_peer_count_means_connected(monkeypatch, count, expected):
    page = f'etcd_network_active_peers{{Local="a1",Remote="b2"}} {count}\n'
    monkeypatch.setattr(https, "get", lambda *_: page)
    tls = types.SimpleNamespace(ca=None, cert=None, key=None)
    assert peer_links.connected_peers("https://127.0.0.1:2379", tls) == expected
