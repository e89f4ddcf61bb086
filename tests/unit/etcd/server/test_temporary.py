"""The files and the ports of a temporary etcd."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

from etcd.server import service, temporary
from machine import files

if TYPE_CHECKING:
    import pathlib

    import pytest


def test_start_does_not_follow_symlink_created_by_another_user(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A malicious backup must gain no more than the rights of the user who restored it."""
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    place, secret = tmp_path / "proof" / "etcd", tmp_path / "secret"
    place.mkdir(parents=True)
    config = temporary.make_config("proof", place)
    secret.write_text("key")
    secret.chmod(0o600)
    for name in ("etcd.conf.yaml", "log", config.server_tls.key.name):
        (place / name).unlink(missing_ok=True)
        (place / name).symlink_to(secret)
    program = tmp_path / "etcd"
    program.write_text("#!/bin/sh\necho said\n")
    program.chmod(0o755)
    with files.open_directory(place) as folder:
        member = temporary.start(config, folder=folder, program=program)
        member.process.wait(10)
    assert secret.read_text() == "key"
    assert secret.stat().st_mode & 0o777 == 0o600
    assert member.log.read_text() == "said\n"


def test_free_ports_are_not_given_to_other_programs():
    """Without a reservation, dozens of these servers would get one of the ports."""
    reserved = set(temporary.free_ports(100))
    assert len(reserved) == 100
    for _ in range(5000):
        with socket.create_server(("127.0.0.1", 0)) as other:
            assert other.getsockname()[1] not in reserved


def test_free_port_accepts_a_server():
    address = ("127.0.0.1", *temporary.free_ports(1))
    with socket.create_server(address), socket.create_connection(address, 5) as client:
        assert client.getpeername() == address
