"""Make the unit under test the owner of the machine, in every unit test."""

from __future__ import annotations

import pathlib

import pytest

from backup import keeper_files
from backup.restore import firewall
from cluster.model.view import PeerPort
from etcd.admin import peer_port
from hook.context import local_state, repair_log
from hook.lifecycle import install, machine_owner
from machine import libraries


@pytest.fixture(autouse=True)
def _own_machine(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    monkeypatch.setattr(keeper_files, "REASON", tmp_path_factory.getbasetemp() / "reason")
    monkeypatch.setattr(keeper_files, "DEADLINES", tmp_path_factory.getbasetemp() / "deadlines")
    keeper_files.DEADLINES.unlink(missing_ok=True)
    monkeypatch.setattr(keeper_files, "MODE", tmp_path_factory.getbasetemp() / "mode.json")
    monkeypatch.setattr(
        local_state, "MISSING_MOUNT_FILE", tmp_path_factory.getbasetemp() / "missed"
    )
    needrestart = tmp_path_factory.getbasetemp() / "needrestart" / "conf.d" / "etcd-charm.conf"
    monkeypatch.setattr(libraries, "NEEDRESTART_CONFIG", needrestart)
    monkeypatch.setattr(peer_port, "probe", lambda _: PeerPort.UNREACHABLE)
    monkeypatch.setattr(peer_port, "loses_large_packets", lambda *_: False)
    monkeypatch.setattr(firewall, "_reaches", lambda *_: True)
    monkeypatch.setattr(repair_log, "FILE", tmp_path_factory.getbasetemp() / "repairs.json")
    repair_log.FILE.unlink(missing_ok=True)
    monkeypatch.setattr(install, "_SOURCE_FILE", pathlib.Path("/nonexistent/source"))
    monkeypatch.setattr(machine_owner, "claim", lambda *_: False)
    monkeypatch.setattr(machine_owner, "check", lambda *_: None)
