"""Which hooks save the last writes, and what a removal survives."""

from __future__ import annotations

import charm_context
import ops
import pytest
from ops import testing

import charm
from hook.backups import last_writes
from hook.lifecycle import install

PEERS = testing.PeerRelation("cluster", peers_data={1: {}, 2: {}})


@pytest.fixture
def goals(monkeypatch) -> dict[str, str]:
    monkeypatch.setattr(install, "uninstall", lambda _: "Removed")
    found = charm_context.fake_three_units(monkeypatch)
    found.update(dict.fromkeys(found, "dying"))
    return found


@pytest.fixture
def calls(monkeypatch) -> list[bool]:
    """Record `only_if_running` for each attempt to save the last writes."""
    made = []
    monkeypatch.setattr(
        last_writes, "save_before_removal", lambda _, only_if_running: made.append(only_if_running)
    )
    return made


@pytest.mark.parametrize("hook", ["stop", "remove"])
@pytest.mark.parametrize("others", ["dying", "active"])
def test_last_writes_are_saved_without_the_peer_relation(goals, calls, hook, others):
    goals["etcd/1"] = others
    context = charm_context.context()
    context.run(getattr(context.on, hook)(), testing.State())
    assert calls == [others == "active"]


@pytest.mark.parametrize("staying", ["etcd/0", "etcd/1"])
def test_nothing_is_saved_while_a_unit_stays(goals, calls, monkeypatch, staying):
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda *_: None)
    goals[staying] = "active"
    context = charm_context.context()
    context.run(context.on.stop(), testing.State(relations={PEERS}))
    assert calls == []


def test_lost_attachment_fails_no_hook(goals, calls, monkeypatch):
    def fail(_):
        raise ops.ModelError('ERROR storage "data/0" not found')

    monkeypatch.setattr(ops.Storage, "location", property(fail))
    context = charm_context.context()
    state = testing.State(relations={PEERS}, storages={testing.Storage("data")})
    after = context.run(context.on.relation_departed(PEERS, remote_unit=1), state)
    assert calls == [False] and "storage" in after.unit_status.message
