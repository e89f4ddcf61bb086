"""Finds the cluster operation, such as a restore, that automatic maintenance must wait for."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.maintenance.model import Hold
from cluster.model.mode import Mode, Operation

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.generation import Generation
    from cluster.model.view import RestartLock, Unit


def current_hold(
    mode: Mode, committed: Generation | None, lock: RestartLock, units: Sequence[Unit]
) -> Hold:
    """Return the cluster operation, such as a restore, that maintenance must wait for, if any.

    If several operations are in progress, return the one that restricts maintenance most.
    """
    if Operation.RESTORE in mode.operations or committed is None or not committed.confirmed:
        return Hold.RESTORE
    if any(u.name == lock.unit and u.alive and u.released_lock < lock.number for u in units):
        return Hold.RESTART
    if Operation.UPGRADE in mode.operations:
        return Hold.UPGRADE
    if mode.has(Operation.CA_ROTATION, Operation.CA_OVERLAP):
        return Hold.ROTATION
    if any(not unit.alive or unit.token != committed.token for unit in units):
        return Hold.MEMBERSHIP
    return Hold.NONE
