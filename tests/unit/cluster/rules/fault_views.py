"""Build views of a cluster with a faulty member."""

from __future__ import annotations

from cluster.model import unit_record
from cluster.model.view import View
from unit.cluster.views import changed, etcd, member, view

Fault = unit_record.Fault


def stalled(me: int, fault: Fault = Fault.HUNG, other=2, raft_leader=100, **values) -> View:
    """Return the view from unit `me` of a cluster in which etcd-1 serves no reads."""
    own = fault if me == 1 else Fault.NONE
    members = (0, member(1, healthy=False, stalled=True), other)
    seen = etcd(me, *members, fault=own, leader=raft_leader)
    return changed(view(me, etcd=seen, **values), 1, fault=fault)
