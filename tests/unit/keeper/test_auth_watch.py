"""The leader records whether authentication is enabled."""

from __future__ import annotations

import contextlib
import dataclasses
import types

import pytest

from backup import keeper_files, worker
from hook.backups.manager import record_auth
from keeper import monitor
from support import fake_unit, keeper_config


@dataclasses.dataclass
class Etcd:
    enabled: bool = False
    polls: int = 0

    def auth_enabled(self) -> bool:
        self.polls += 1
        return self.enabled

    def client(self):
        return contextlib.nullcontext(self)


@pytest.fixture
def leader(tmp_path, monkeypatch):
    """A leader whose keeper triggers a hook that runs at once."""
    etcd = Etcd()
    monkeypatch.setattr(worker, "cluster_from_config", lambda _: etcd)
    keeper_files.INPUTS.write(keeper_config.inputs(keeper_config.build(is_leader=True)))
    seen = types.SimpleNamespace(etcd=types.SimpleNamespace(members=()))
    node = fake_unit.create(tmp_path, fake_unit.Peers(leader=True), online=etcd, seen=seen)
    watch = monitor.AuthWatch(lambda: record_auth(node))
    return types.SimpleNamespace(etcd=etcd, node=node, watch=watch)


def test_enabling_auth_is_recorded_after_one_poll(leader):
    leader.watch.poll(keeper_files.INPUTS.read())
    assert leader.node.peers.state() == {}
    leader.etcd.enabled = True
    leader.watch.poll(keeper_files.INPUTS.read())
    assert leader.node.peers.state() == {"authentication": "on"}


def test_polling_slows_down_while_auth_is_enabled(leader):
    leader.etcd.enabled = True
    record_auth(leader.node)
    before = leader.etcd.polls
    for _ in range(5):
        leader.watch.poll(keeper_files.INPUTS.read())
    assert leader.etcd.polls == before + 1


def test_enabling_auth_right_after_restore_is_recorded(leader):
    leader.etcd.enabled = True
    record_auth(leader.node)
    leader.watch.poll(keeper_files.INPUTS.read())
    leader.etcd.enabled = False
    record_auth(leader.node)  # the hook that confirms a restore without authentication
    assert leader.node.peers.state() == {}
    leader.etcd.enabled = True
    leader.watch.poll(keeper_files.INPUTS.read())
    assert leader.node.peers.state() == {"authentication": "on"}


def test_record_survives_unreachable_cluster(leader):
    leader.etcd.enabled = True
    record_auth(leader.node)
    leader.node.online = None
    record_auth(leader.node)
    assert leader.node.peers.state() == {"authentication": "on"}
