"""Finds the cluster operation, such as a restore, that automatic maintenance must wait for."""

from __future__ import annotations

from cluster.maintenance.model import Hold
from cluster.model.mode import RESTORES, Mode, Operation, Stage

_HOLDS = {
    Hold.RESTORE: (Operation.BOOTSTRAP, *RESTORES),
    Hold.RESTART: (Operation.RESTART,),
    Hold.UPGRADE: (Operation.UPGRADE,),
    Hold.ROTATION: (Operation.CA_ROTATION, Operation.CA_OVERLAP),
    Hold.MEMBERSHIP: (Operation.JOIN, Operation.REMOVAL),
}


def current_hold(mode: Mode) -> Hold:
    """Return the cluster operation, such as a restore, that maintenance must wait for, if any.

    If several operations are in progress, return the one that restricts maintenance most.
    """
    if mode.stage is Stage.NO_CLUSTER:  # Any data is from attached disks, and awaits a recovery.
        return Hold.RESTORE
    return next((hold for hold, causes in _HOLDS.items() if mode.has(*causes)), Hold.NONE)
