"""The `recover` action: rebuild the cluster from one unit's data after quorum loss."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import errors
from backup.restore import firewall
from cluster.model.view import DiskFacts
from commands.framework import registry
from commands.framework.action_base import ActionHost, RefusedError
from commands.recovery import follow_disks, newer_backups, recover_preview
from hook.context.unit import Node
from values import juju_run

_QUICK_QUORUM_CHECK = 1.0  # seconds
_HAS_QUORUM = "The cluster has quorum, so there is nothing to recover"


@registry.action("recover")
def _recover(host: ActionHost, unit: str, confirm: bool) -> dict[str, Any]:
    """Describe a recovery from quorum loss or, with `confirm`, start it."""
    host.require_leader()
    node = host.node
    if follow_disks.is_needed(node):
        return follow_disks.run(host, unit, confirm=confirm)
    # A quick check is enough with `confirm`: the planner checks again, and allows for an election.
    _check_no_quorum(node, quick=confirm)
    committed = node.peers.generation()
    own = node.root.inspect_disk(facts=True)
    # Ignore units that have been off since before the last restore. They still report the data
    # that the restore replaced.
    current = [u for u in node.peers.units() if not committed or u.token == committed.token]
    disks = {u.name: u.facts for u in current if u.alive and u.facts}
    ours = not committed or own.token == committed.token
    if own.facts is not None and ours and not node.peers.dying:
        disks[node.unit] = own.facts
    unreported = [
        u.name
        for u in node.peers.units()
        if u.name not in disks and committed and u.token == committed.token
    ]
    if not disks:
        raise RefusedError(recover_preview.describe_missing_data(node.application, unreported))
    # These are the units on whose data etcd cannot start.
    broken = {u.name for u in current if u.broken}
    # A unit's report stays in its databag after its machine has died.
    others = (u for u in current if u.name in disks and u.name != node.unit)
    down = {u.name for u in others if u.peer_url and not firewall.is_machine_up(u.peer_url)}
    best = _choose_disk(disks, broken, down)
    if confirm and not unit.strip() and any(disks[name] > disks[best] for name in down - broken):
        raise RefusedError(
            f"{recover_preview.describe_down(sorted(down))}. It has newer data than {best}. "
            f"Nothing was changed. For the choices, run {juju_run.quoted(node.unit, 'recover')}"
        )
    # Accept a member name (`etcd-0`) as well as a unit name (`etcd/0`), because the action's
    # result lists each unit's data under its member name.
    unit = re.sub(r"-([0-9]+)$", r"/\1", unit.strip().lower()) or best
    if unit not in disks:
        raise RefusedError(
            f"{unit} has no data to recover from. Choose one of {', '.join(sorted(disks))}"
        )
    summaries = {
        name.replace("/", "-"): f"revision {f.revision}, term {f.term}, index {f.index}"
        for name, f in disks.items()
    }
    message = recover_preview.describe_loss(unit, disks, unreported)
    if damage := recover_preview.damage_warning(node, unit, disks[unit]):
        message = f"{damage}. {message}"
    if down:
        message = f"{recover_preview.describe_down(sorted(down))}. {message}"
    if not confirm:
        command = juju_run.command(node.unit, f"recover unit={unit} confirm=true")
        members, advice = recover_preview.check_other_members(node, unit)
        warning = newer_backups.compare(host, disks[unit].revision)
        needed = recover_preview.describe_needed_machine(unit) if unit != node.unit else ""
        message = ". ".join(filter(None, (warning, message, advice, needed)))
        return {"disks": summaries, "members": members, "message": message, "run": command}
    host.charm.reconcile(node, recover=unit)
    if node.peers.proposal() is None:  # Quorum is back, or another step was more urgent.
        _check_no_quorum(node, quick=True)
        raise RefusedError(
            f"The recovery from {unit} did not start. See juju status for the cause, then "
            "try again"
        )
    started = f"The recovery from {unit} has started. Follow it in juju status"
    return {"disks": summaries, "message": f"{started}. {message}"}


def _choose_disk(disks: Mapping[str, DiskFacts], broken: set[str], down: set[str]) -> str:
    """Return the unit with the newest usable data, among the running units if there are any."""
    return max(disks, key=lambda name: (name not in down, name not in broken, disks[name]))


def _check_no_quorum(node: Node, *, quick: bool) -> None:
    """Raise `RefusedError` if the cluster serves a linearizable read."""
    try:
        with node.client() as client:
            if quick:
                client.transport.timeout = _QUICK_QUORUM_CHECK
            client.health()
    except errors.EtcdError:
        return
    raise RefusedError(_HAS_QUORUM)
