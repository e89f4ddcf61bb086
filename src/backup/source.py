"""Choose the member to take a backup from, and identify the data that it serves."""

from __future__ import annotations

import contextlib
import pathlib

from msgspec import structs

import errors
from backup import worker
from cluster.analysis import queries
from cluster.model.unit_record import Fault
from etcd.client import responses
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.faults import consistency, fault_reports

UNKNOWN = Stamp("", 0, None)
_LOCAL_TIMEOUT = 3.0  # seconds


def read_stamp(client: Client, local: str, data_root: pathlib.Path, cluster_id: int) -> Stamp:
    """Return the stamp of this unit's data, if its member serves the cluster `cluster_id`.

    Otherwise return `UNKNOWN`. Backups and segments take their generation from this stamp. It is
    renamed into place together with the data, so it cannot lag as a configuration file can.
    `local` is the client URL of this unit's member.

    Raises:
        errors.OtherClusterError: that member runs on data that was replaced by hand.
    """
    root = DataRoot(data_root)
    found = UNKNOWN
    with contextlib.suppress(errors.EtcdError):
        stamp = root.stamp()
        serving = stamp and client.status(local, _LOCAL_TIMEOUT).cluster_id == cluster_id
        if stamp and serving and stamp == root.stamp():  # The data did not change in between.
            found = stamp
    if found.cluster_id not in (None, cluster_id):
        raise errors.OtherClusterError(
            "No backup was taken: this unit's etcd runs on another cluster's data. See juju status"
        )
    return found


def restrict(cluster: worker.Cluster, membership: responses.Membership) -> worker.Cluster:
    """Return `cluster` without the members that are diverged, corrupt or stalled.

    `membership` is the result of `Client.observe`.

    Raises:
        consistency.DivergedError: members hold different data, and none is known to be right.
    """
    report = fault_reports.DATA.read()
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
    return structs.replace(cluster, endpoints=urls, local=urls[0])
