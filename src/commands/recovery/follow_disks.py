"""What `recover` does while Juju's generation record is older than the units' disks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cluster.analysis import data_gate, wording
from cluster.model.generation import member_name
from cluster.rules import outdated_record
from commands.framework.action_base import ActionError
from hook.reconcile import served_data
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Unit
    from commands.framework.action_base import ActionHost
    from hook.context.unit import Node

_EFFECT = (
    "Members that run on that data are not restarted, and nothing is deleted. The charm then "
    "applies the options and relations that Juju has now, and removes members whose units Juju "
    "does not list"
)


def is_needed(node: Node) -> bool:
    """Return whether the record is outdated, even if no hook has noticed that yet."""
    served_data.update_report(node)
    if node.state.me != node.state.me_at_start:
        node.peers.publish(node.state.me)
    return bool(data_gate.units_ahead(node.peers.generation(), node.peers.units()))


def run(host: ActionHost, unit: str, *, confirm: bool) -> dict[str, Any]:
    """Describe the change of the record or, with `confirm`, make it."""
    node = host.node
    command = juju_run.command(host.application, "recover")
    if unit:
        raise ActionError(
            "Juju's records are older than etcd's data, so no unit can be chosen yet. Nothing was "
            f"changed. Run `{command}` without unit"
        )
    before = node.peers.generation()
    units = node.peers.units()
    if not confirm:
        message = _describe(outdated_record.build_record(before, units).token, units)
        disks = {
            member_name(name): f"generation {ahead.number}" if ahead.token else "no data"
            for name, ahead in data_gate.units_ahead(before, units).items()
        }
        return {"disks": disks, "message": message, "run": f"{command} confirm=true"}
    host.charm.reconcile(node, recover=node.unit)
    if node.peers.generation() == before:
        raise ActionError(
            "Juju's records were not updated. See juju status for the cause, then try again"
        )
    return {"message": "Juju's records now name the newest data. Follow the rest in juju status"}


def _describe(token: str, units: Sequence[Unit]) -> str:
    """Return the preview of a record that names the data with this token."""
    holders = [u.name for u in outdated_record.find_holders(token, units)]
    outcome = "No unit reports any data, so you will have to restore a backup afterwards"
    if holders:
        names = wording.join_names(holders)
        outcome = f"This records the data on {names} as current. {_EFFECT}"
    message = f"Juju's records are older than the units' disks. {outcome}"
    if silent := [u.name for u in units if not u.ahead]:
        return (
            f"No newer data was reported by {wording.join_names(silent)}. If a machine or its "
            f"Juju agent is down, bring it back first. {message}"
        )
    return message
