"""Finds the cluster operation, such as a restore, that automatic maintenance must wait for."""

from __future__ import annotations

from cluster.analysis import conflicts
from cluster.maintenance.model import Hold
from cluster.model.mode import RESTORES, Mode, Operation, Stage

_NAMES = {
    Hold.RESTORE: (Operation.PROMOTION, *RESTORES),
    Hold.RESTART: (Operation.RESTART,),
    Hold.UPGRADE: (Operation.UPGRADE,),
    Hold.ROTATION: (Operation.CA_ROTATION,),
    Hold.MEMBERSHIP: (Operation.JOIN, Operation.REMOVAL),
}
"""The keeper's name for each obstacle, from the most restrictive. It checks the role itself."""


def current_hold(mode: Mode) -> Hold:
    """Return what maintenance must wait for: the first start, or an obstacle to `defrag`."""
    # Without a cluster, any data is from attached disks, and awaits a recovery.
    if mode.stage is Stage.NO_CLUSTER or mode.has(Operation.BOOTSTRAP):
        return Hold.RESTORE
    obstacles = set(conflicts.list_obstacles("defrag", mode))
    return next((hold for hold, each in _NAMES.items() if obstacles.intersection(each)), Hold.NONE)
