"""The `restart` action: restart etcd on every unit, or reboot every machine, one at a time."""

from __future__ import annotations

from typing import Any

import errors
from cluster.analysis import absence, reboots, wording
from cluster.model.mode import RESTORES, Operation, Stage
from cluster.model.view import RebootRequest
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.reconcile import fast_path
from machine import procfs
from values import juju_run


@registry.action("restart")
def _restart(host: ActionHost, reboot: bool) -> dict[str, Any]:
    host.require_leader()
    if reboot:
        return _start_reboots(host)
    peers = host.node.peers
    request = peers.reboot_request()
    peers.set_reboot_request(None)
    message = _start_rolling_restart(host)
    if request and any(unit.boot.id in request.boots for unit in peers.units()):
        message += ". The reboots that had not begun are cancelled"
    return {"message": message}


def _start_rolling_restart(host: ActionHost) -> str:
    """On the leader, request a rolling restart. Return a message for the result."""
    host.node.peers.request_restart()
    fast_path.reconcile_soon(host.node)
    if host.mode.paused:
        resume = wording.resume_command(host.application)
        return f"The charm is paused. The members restart after you run {resume}"
    return (
        "The members restart one at a time, each when the cluster can spare it. `juju status` "
        "names the units that have yet to restart"
    )


def _start_reboots(host: ActionHost) -> dict[str, Any]:
    """Request a round of reboots, and return the action's results.

    Raises:
        ActionError: the round would lose data, or could not begin now. It must not begin
            unexpectedly, days later.
    """
    peers = host.node.peers
    record, units = peers.generation(), peers.units()
    if host.mode.paused:
        resume = wording.resume_command(host.application)
        raise ActionError(f"No machine was rebooted, because the charm is paused. Run {resume}")
    if len(units) < absence.REDUNDANT and procfs.is_in_memory(host.node.root.path):
        raise ActionError(
            "No machine was rebooted, because a reboot would erase the data, which is in memory. "
            "Add a unit whose data is on a disk, then remove this unit"
        )
    if (obstacle := _find_obstacle(host)) or record is None:
        raise ActionError(
            f"No machine was rebooted, because {obstacle or 'there is no cluster'}. Try again "
            f"when `juju status {host.application}` says Healthy"
        )
    names = [unit.name for unit in units]
    boots = tuple(unit.boot.id for unit in units)
    peers.set_reboot_request(RebootRequest(record.number, tuple(names), boots))
    fast_path.reconcile_soon(host.node)
    cancel = juju_run.quoted(host.application, "restart")
    results = {
        "message": (
            f"Rebooting {wording.join_names(names)}, one machine at a time.\n"
            "Everything else on those machines restarts too, including their containers.\n"
            "Each waits until every member is healthy. Follow it in `juju status`.\n"
            f"To cancel the remaining reboots and only restart etcd, run {cancel}"
        )
    }
    if len(units) < absence.REDUNDANT:
        results["warning"] = (
            "With fewer than three units, etcd serves no requests while a machine reboots"
        )
    return results


def _find_obstacle(host: ActionHost) -> str:
    """Return why no machine may reboot now, or ""."""
    mode, units = host.mode, host.node.peers.units()
    if mode.stage is not Stage.OWN_CLUSTER:
        return f"a {mode.stage.value} is in progress"
    if mode.has(Operation.UPGRADE, *RESTORES):
        return f"this is in progress: {mode.summary}"
    if mode.has(Operation.BOOTSTRAP, Operation.JOIN, Operation.REMOVAL):
        return "units are joining or leaving"
    if earlier := [unit.name for unit in units if not unit.boot.id]:
        return f"the refresh of the charm has not finished on {wording.join_names(earlier)}"
    try:
        with host.client() as client:
            unready = reboots.list_unready(client.observe().members, units)
    except errors.EtcdError as error:
        return f"the cluster does not respond ({error})"
    return f"not every member is healthy ({wording.join_names(unready)})" if unready else ""
