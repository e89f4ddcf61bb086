"""Which units are probed for lost packets, and what a finding changes."""

from __future__ import annotations

import pytest

from cluster.model.unit_record import Fault
from etcd.admin import peer_port
from hook.reconcile import packet_loss
from support import fake_unit
from unit.cluster.views import etcd, member, unit

STALLED, BOTH = member(0, healthy=False), ("etcd/1", "etcd/2")


@pytest.mark.parametrize(
    ("seen", "lost", "fault"),
    [
        pytest.param(etcd(0, 0, 1, 2), (), Fault.NONE, id="healthy"),
        pytest.param(
            etcd(0, 0, member(1, healthy=False, raft_index=0)), (), Fault.NONE, id="dead"
        ),
        pytest.param(etcd(0, 0, member(1, healthy=False), 2), ("etcd/1",), Fault.NONE, id="other"),
        pytest.param(etcd(0, 1, STALLED, 2, fault=Fault.HUNG), BOTH, Fault.NONE, id="follower"),
        pytest.param(etcd(0, STALLED, 1, 2, fault=Fault.HUNG), BOTH, Fault.HUNG, id="leader"),
    ],
)
def test_only_paths_to_a_running_unhealthy_member_are_probed(
    tmp_path, monkeypatch, seen, lost, fault
):
    node = fake_unit.create(tmp_path)
    monkeypatch.setattr(node.peers, "units", lambda: tuple(map(unit, range(3))))
    monkeypatch.setattr(peer_port, "loses_large_packets", lambda *_: True)
    found = packet_loss.add_findings(node, seen)
    assert (found.large_packets_lost, found.fault) == (lost, fault)
