"""Reads the evidence on this machine that Juju's generation record has gone back."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from cluster.analysis import data_gate
from cluster.analysis.data_gate import ServedData
from etcd.datadir import inspection

if TYPE_CHECKING:
    from etcd.datadir.root import DataRoot
    from etcd.datadir.stamp import Stamp
    from hook.context.unit import Node


def update_report(node: Node) -> None:
    """Set `ClusterReport.ahead` in this unit's record. The caller publishes the record."""
    served = None
    if stamp := _find_last_served(node.root):
        ours = stamp.deployment == node.peers.deployment
        served = ServedData(stamp.token, stamp.generation, stamp.first_revision, ours)
    started = max(
        node.state.me.progress.last_started, node.local_state.read_counters().get("begun", 0)
    )
    with contextlib.suppress(errors.DataError):  # Another machine may have started this volume.
        if (current := node.root.stamp()) and current.deployment == node.peers.deployment:
            started = max(started, current.generation)
    node.state.update_cluster(ahead=data_gate.find_ahead(node.peers.generation(), started, served))


def _find_last_served(root: DataRoot) -> Stamp | None:
    """Return the stamp of the current data, or else the last retained data, that clients used."""
    with contextlib.suppress(errors.DataError):
        if (stamp := root.stamp()) and not root.blocks_clients():
            return stamp
    for kept in root.list_retained():
        if kept.stamp and not inspection.CLOSED_MARKER.inside(kept.path).exists():
            return kept.stamp
    return None
