"""The archiver restarts when one of its own settings changes, and for no other setting."""

from __future__ import annotations

import types

import pytest

from backup import keeper_files
from keeper import host
from keeper.archiver.start import Base
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from machine import codec
from support import keeper_config
from support.any_record import replace

BASE = Base(1, 0.0, 0, 0, False)
CONFIG = keeper_config.build(archive_interval=10.0, certificates={"client": 1.0, "peer": 1.0})
FIELDS = [
    (p, name) for p, names in codec.list_parts(keeper_files.Config).items() for name in names
]
OWN = (
    "member endpoints local ca cert key generation token folder workdir secrets remote keys "
    "ca_fingerprint application archive_interval takeover export_fingerprint certificates"
)


def restarts(tmp_path, **changes) -> bool:
    etcd = host.EtcdAccess()
    process = types.SimpleNamespace(is_replaced=False, has_exited=False, stop=list)
    etcd.start_archiver = lambda *_: process
    supervisor = ArchiverSupervisor(tmp_path / "archive.json", host.KeeperHost(etcd=etcd))
    assert supervisor.ensure(CONFIG, BASE)
    return supervisor.ensure(replace(CONFIG, **changes), BASE)


@pytest.mark.parametrize(("part", "name"), FIELDS)
def test_only_own_settings_restart_the_archiver(tmp_path, part, name):
    value = getattr(getattr(CONFIG, part), name)
    others = {str: f"/other{value}", tuple: ("other",), dict: {"client": 2.0}, bool: not value}
    changed = others[type(value)] if type(value) in others else value + 1
    assert restarts(tmp_path, **{name: changed}) is (name in OWN.split())


def test_renewal_of_another_certificate_keeps_the_archiver(tmp_path):
    assert not restarts(tmp_path, certificates={"client": 1.0, "peer": 2.0})
