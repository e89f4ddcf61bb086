"""Makes the unit under test the owner of the machine, in every unit test."""

from __future__ import annotations

import pytest

from backup import keeper_files
from hook import prepare_wait
from hook.context import local_state
from hook.lifecycle import machine_owner
from machine import libraries


@pytest.fixture(autouse=True)
def _own_machine(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    monkeypatch.setattr(keeper_files, "REASON", tmp_path_factory.getbasetemp() / "reason")
    monkeypatch.setattr(
        local_state, "MISSING_MOUNT_FILE", tmp_path_factory.getbasetemp() / "missed"
    )
    monkeypatch.setattr(prepare_wait, "MARKER", tmp_path_factory.getbasetemp() / "prepared")
    needrestart = tmp_path_factory.getbasetemp() / "needrestart" / "conf.d" / "etcd-charm.conf"
    monkeypatch.setattr(libraries, "NEEDRESTART_CONFIG", needrestart)
    monkeypatch.setattr(machine_owner, "claim", lambda *_: False)
    monkeypatch.setattr(machine_owner, "check", lambda *_: None)
