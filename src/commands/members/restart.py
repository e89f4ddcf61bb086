"""The `restart` action: restart etcd on every unit, or reboot every machine, one at a time."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import Any

import errors
from cluster.analysis import absence, wording
from cluster.model.view import Member, RebootRequest
from cluster.status import reboot_messages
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
    if request and any(request.covers(unit.name, unit.boot.id) for unit in peers.units()):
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
    if len(units) < absence.REDUNDANT and procfs.is_in_memory(host.node.root.path):
        raise ActionError(
            "No machine was rebooted, because a reboot would erase the data, which is in memory. "
            "Add a unit whose data is on a disk, then remove this unit"
        )
    members = _observe_members(host)
    refusal = reboot_messages.describe_refusal(host.application, host.mode, units, members)
    if refusal or record is None:
        raise ActionError(f"No machine was rebooted, because {refusal or 'there is no cluster'}")
    names = [unit.name for unit in units]
    peers.set_reboot_request(RebootRequest.create(record.number, units, secrets.token_hex(8)))
    fast_path.reconcile_soon(host.node)
    cancel = juju_run.quoted(host.application, "restart")
    results = {
        "message": (
            f"Rebooting {wording.join_names(names)}, one machine at a time.\n"
            "Everything else on those machines restarts too.\n"
            "Each waits for healthy members, apt and a needed backup. See `juju status`.\n"
            f"To cancel the remaining reboots and only restart etcd, run {cancel}"
        )
    }
    if len(units) < absence.REDUNDANT:
        results["warning"] = (
            "With fewer than three units, etcd serves no requests while a machine reboots"
        )
    return results


def _observe_members(host: ActionHost) -> Sequence[Member]:
    """Return etcd's members, or () if the cluster does not respond."""
    try:
        with host.client() as client:
            return client.observe().members
    except errors.EtcdError as error:
        host.say(f"The cluster does not respond: {error}")
        return ()
