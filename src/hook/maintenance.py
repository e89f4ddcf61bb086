"""Instructs the keeper's automatic maintenance, and shows its problems in the unit's status."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup import keeper_files
from cluster.analysis import conflicts
from cluster.maintenance import messages
from cluster.maintenance.model import MaintenanceState
from hook.unit_status import UnitStatus
from keeper.maintenance import store

if TYPE_CHECKING:
    from hook.context.settings import Settings
    from hook.context.unit import Node, ObservedNode


def instruct_keeper(node: Node) -> None:
    """Write the mode and the options of automatic maintenance for the keeper service.

    Raises:
        OSError: the file cannot be written.
    """
    keeper_files.update(
        keeper_files.INPUTS,
        mode=node.mode,
        role=node.peers.role_record(),
        maintenance=node.settings.maintenance,
        hold=conflicts.current_hold(node.mode),
    )


def list_withheld(settings: Settings) -> tuple[str, ...]:
    """Return what automatic maintenance would do on this unit if the charm were not paused."""
    report = store.REPORT.read()
    if report.state is not MaintenanceState.DISABLED:
        return ()
    if report.full:
        return ("free space in the database",) if settings.recover_nospace else ()
    return ("defragment this member",) if settings.auto_defrag else ()


def amend_status(node: ObservedNode, status: UnitStatus) -> UnitStatus:
    """Return `status`, or a blocked one if the database is full and maintenance has stopped."""
    report = store.REPORT.read()
    if not (report.full and messages.needs_operator(report)):
        return status
    etcd = node.seen.etcd
    if status.reason != "degraded" or not any(alarm.kind == "NOSPACE" for alarm in etcd.alarms):
        return status
    down = [member.name for member in etcd.members or () if member.name and not member.healthy]
    disk_full = report.state is MaintenanceState.NO_DISK_SPACE
    if not (down or disk_full) and any(unit.etcd.stale for unit in node.peers.units()):
        return status  # The members are restarting, probably with the higher quota.
    settings = node.settings
    refused = [each.message for each in settings.list_problems("quota-backend-bytes")]
    can_restart = not (down or refused)
    parts = [
        messages.describe_full(
            report, node.unit, settings.quota_bytes, settings.maintenance, can_restart=can_restart
        ),
        *(f"{name} is not responding" for name in down),
        # The operator may have set a higher quota that was rejected. A full disk rejects every
        # change, and is the thing to fix.
        *(() if disk_full else refused),
    ]
    return UnitStatus("database-full", "blocked", "; ".join(filter(None, parts)))
