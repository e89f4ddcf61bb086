"""Choose the member to take a backup from."""

from __future__ import annotations

import dataclasses

from backup import worker
from cluster.analysis import queries
from cluster.model.view import Fault
from etcd.client import responses
from etcd.faults import consistency, fault_reports


def restrict(cluster: worker.Cluster, membership: responses.Membership) -> worker.Cluster:
    """Return `cluster` without the members that are diverged, corrupt or stalled.

    Args:
        cluster: the endpoints that a backup would normally use.
        membership: the result of `Client.observe`.

    Raises:
        consistency.DivergedError: members hold different data, and none is known to be right.
    """
    report = fault_reports.read(fault_reports.DATA)
    fault = report.fault if membership.by_id(report.member_id) else Fault.NONE
    diverged = {m.id for m in membership.members if m.diverged}
    if fault is Fault.DIVERGED:
        diverged.add(report.member_id)
    good = [m for m in membership.members if queries.counts_for_quorum(m) and m.id not in diverged]
    if membership.disputed or fault is Fault.DISPUTED or (diverged and not good):
        raise consistency.DivergedError(
            "No backup was taken: the members hold different data, and no majority shows which "
            "is right. Run the `health` action for details"
        )
    if not good or not (diverged or any(m.corrupt or m.stalled for m in membership.members)):
        return cluster
    good.sort(key=lambda m: (m.client_urls[0] != cluster.local, m.id == membership.leader))
    urls = tuple(m.client_urls[0] for m in good)
    return dataclasses.replace(cluster, endpoints=urls, local=urls[0])
