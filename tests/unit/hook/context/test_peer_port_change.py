"""etcd keeps listening on the peer port that the other members know."""

from __future__ import annotations

import socket

from cluster.model.view import Service
from etcd.server import service
from hook.context.configurator import EtcdConfigurator
from support import fake_unit
from support.unit_records import make_unit


def test_registered_port_is_kept_unless_another_program_has_it(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "state", lambda: Service.STOPPED)
    new = "https://127.0.0.1:2380"
    with socket.create_server(("127.0.0.1", 0)) as other:
        old = f"https://127.0.0.1:{other.getsockname()[1]}"
        me = make_unit("etcd/0", registered_peer_url=old)
        node = fake_unit.create(tmp_path, fake_unit.Peers(bind="127.0.0.1"), me=me)
        assert EtcdConfigurator(node)._listen_peer_urls() == (new,)
    assert EtcdConfigurator(node)._listen_peer_urls() == (new, old)
    node.state.update_etcd(registered_peer_url=new)
    assert EtcdConfigurator(node)._listen_peer_urls() == (new,)
