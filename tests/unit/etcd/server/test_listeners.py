"""Where an etcd listens that was started without a record of its URLs."""

from __future__ import annotations

import os
import socket

import pytest

from etcd.server import config as etcd_config
from etcd.server import listeners, service
from machine import procfs


@pytest.fixture(autouse=True)
def _port_change_is_pending(tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_config, "LISTENING", tmp_path / "listening")
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "config")
    etcd_config.CONFIG.write_text('listen-client-urls: "https://127.0.0.1:12379"\n')


def test_client_port_is_the_one_in_use(monkeypatch):
    sockets = {("127.0.0.1", 2379), ("fd00::1", 2379), ("fd00::1", 2380)}
    monkeypatch.setattr(service, "pids", lambda: [1234])
    monkeypatch.setattr(procfs, "listening_sockets", lambda _: sockets)
    assert listeners.client_port() == 2379
    assert "https://[fd00::1]:2380" in listeners.urls()


def test_stopped_etcd_uses_configured_port(monkeypatch):
    monkeypatch.setattr(service, "pids", list)
    assert listeners.client_port() == 12379
    assert listeners.urls() == frozenset()


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_listening_sockets_belong_to_one_process(host):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        server = socket.create_server((host, 0), family=family)
    except OSError:
        pytest.skip(f"this machine cannot listen on {host}")
    with server:
        place = (host, server.getsockname()[1])
        assert place in procfs.listening_sockets(os.getpid())
        assert place not in procfs.listening_sockets(os.getppid())
