"""The status names a firewall or lost packets, where either can explain a fault."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.model.view import Disk, Service
from support.any_record import replace
from unit.cluster.status.reason_table import is_listed
from unit.cluster.views import changed, etcd, member, record, silent, view

WAITED = (("silent:1", 0.0),)
NEW_CLUSTER = view(generation=record(0, 1, 2, confirmed=False), etcd=silent(), timers=WAITED)
OVERDUE = replace(NEW_CLUSTER, timers=(*WAITED, ("confirm:1", 0.0)))
NEW_UNIT = changed(
    view(generation=record(1, 2), disk=Disk(), etcd=silent(Service.STOPPED), timers=WAITED),
    0,
    last_started=0,
)


@pytest.mark.parametrize("cut_off", [NEW_CLUSTER, OVERDUE, NEW_UNIT])
def test_unit_that_never_reached_the_others_names_the_ports(cut_off):
    plan = planner.plan(changed(cut_off, 0, client_url="https://[::1]:4001"))
    assert "ports 4001 and 2380" in plan.message
    assert is_listed(plan.state, plan.message)
    assert "firewall" not in planner.plan(replace(cut_off, timers=())).message


def test_firewall_is_not_blamed_for_a_cluster_without_quorum():
    down = changed(changed(NEW_UNIT, 1, no_quorum=True), 2, started=False)
    assert "firewall" not in planner.plan(down).message


@pytest.mark.parametrize("seen", [silent(), etcd(0, member(0, healthy=False), 1, 2)])
def test_lost_packets_are_named_instead_of_a_recovery(seen):
    lossy = replace(seen, large_packets_lost=("etcd/1",))
    plan = planner.plan(view(etcd=lossy, timers=WAITED))
    assert "MTU" in plan.message
    assert "recover" not in plan.message
    assert is_listed(plan.state, plan.message)
