"""Keep every unit test away from the real machine, and from slow work that it does not check."""

from __future__ import annotations

import functools
import os
import pathlib

import pytest
import yaml

from backup import keeper_files
from backup.restore import firewall
from cluster.model.view import PeerPort
from commands import etcd_admin
from etcd.admin import peer_port
from hook import unit_status
from hook.context import config_rollout, local_state, repair_log
from hook.lifecycle import install, machine_owner
from hook.standby import kept_export
from machine import libraries
from support import state_files

# Many tests parse the charm's YAML files, or run etcd-admin several times.
yaml.safe_load = functools.partial(yaml.load, Loader=yaml.CSafeLoader)
etcd_admin.build_parser = functools.cache(etcd_admin.build_parser)
etcd_admin.build_parser()  # This registers all commands.


@pytest.fixture(autouse=True)
def _skip_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do not flush files. That is slow, and makes deleting them slow too."""
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture(autouse=True)
def _own_machine(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    folder = tmp_path_factory.getbasetemp()
    emptied = unit_status.FILE, repair_log.FILE, config_rollout.CONVERTED, kept_export.FINGERPRINT
    kept = keeper_files.REASON, local_state.MISSING_MOUNT_FILE
    state_files.redirect(monkeypatch, folder, *emptied, *kept)
    for file in emptied:
        file.remove()
    needrestart = folder / "needrestart" / "conf.d" / "etcd-charm.conf"
    monkeypatch.setattr(libraries, "NEEDRESTART_CONFIG", needrestart)
    monkeypatch.setattr(peer_port, "probe", lambda _: PeerPort.UNREACHABLE)
    monkeypatch.setattr(peer_port, "loses_large_packets", lambda *_: False)
    monkeypatch.setattr(firewall, "_reaches", lambda *_: True)
    monkeypatch.setattr(install._SOURCE_FILE, "path", pathlib.Path("/nonexistent/source"))
    monkeypatch.setattr(machine_owner, "claim", lambda *_: False)
    monkeypatch.setattr(machine_owner, "check", lambda *_: None)
