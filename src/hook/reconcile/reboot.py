"""This unit's part in a round of reboots: what it reports, and how it asks Juju for the reboot.

Juju accepts `juju-reboot` without promising a reboot. `cluster.analysis.reboots` has the policy.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import ops
from msgspec import structs
from ops import hookcmds

import errors
from backup import keeper_status
from cluster.model.unit_record import Boot, RebootObstacle
from etcd.server import service
from keeper import systemd_unit
from machine import apt, boot, files, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    from hook.context.unit import Node

RESUME_AFTER = 60.0  # seconds after which etcd starts again, if the machine is still up
_ASKED = StateFile(files.MEMORY / "reboot-asked", state_file.TEXT, default="", folder_mode=0o755)


def observe_boot(node: Node) -> Boot:
    """Return the report on this machine's current boot."""
    boot_id = boot.ensure_id()
    request = node.peers.reboot_request()
    if request is None or not request.covers(node.unit, boot_id):
        # apt runs every day, and each change of a report costs a hook on every unit.
        obstacle = _find_lasting_obstacle(node)
    elif _ASKED.contains(request.id):
        obstacle = RebootObstacle.NOT_REBOOTED
    else:
        obstacle = _find_lasting_obstacle(node) or _find_package_work()
    needs_backup = bool(keeper_status.FILE.read().backup_reason)
    return Boot(boot_id, boot.is_outdated(), obstacle, needs_backup)


def _find_lasting_obstacle(node: Node) -> RebootObstacle | None:
    """Return why Juju would not finish a reboot of this machine, or None."""
    _, _, model_uuid = node.peers.identity
    if boot.hosts_containers(model_uuid):
        return RebootObstacle.CONTAINERS
    version = ops.JujuVersion(os.environ.get("JUJU_VERSION") or "0.0.0")
    if version.major == 4 and version < "4.0.12":  # juju/juju#22639
        return RebootObstacle.OLD_JUJU
    return None


def _find_package_work() -> RebootObstacle | None:
    if apt.is_upgrading_unattended():
        return RebootObstacle.UNATTENDED_UPGRADES
    if apt.is_changing_packages():
        return RebootObstacle.DPKG
    return RebootObstacle.INTERRUPTED_DPKG if apt.dpkg_in_progress() else None


def request_reboot(node: Node) -> None:
    """Ask Juju to reboot the machine after this hook, and stop etcd.

    The attempt is recorded first, so it is never repeated, whichever part of it fails.

    Raises:
        errors.ToolError: Juju has refused, or systemd has. etcd is still running.
    """
    request = node.peers.reboot_request()
    if node.event is None or request is None:
        raise errors.ToolError("The reboot waits for the next hook, as an action cannot reboot")
    _ASKED.write(request.id)
    asked = structs.replace(node.state.me.boot, obstacle=RebootObstacle.NOT_REBOOTED)
    node.state.update_me(boot=asked)
    try:
        hookcmds.juju_reboot()
    except hookcmds.Error as error:
        raise errors.ToolError(f"Juju did not reboot: {error.stderr.strip()}") from error
    node.local_state.update_counters(restarted=node.peers.restart_lock().number)
    node.schedule_reconcile_exactly(RESUME_AFTER)
    # Juju's agent exits before it reboots, so no hook may come to start the services again.
    service.stop_temporarily(RESUME_AFTER, also_start=systemd_unit.UNIT)
