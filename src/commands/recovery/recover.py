"""The `recover` action: rebuild the cluster from one unit's data after quorum loss."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

import errors
from backup.restore import firewall
from cluster.analysis import data_gate, wording
from cluster.model.generation import member_name
from cluster.model.unit_record import DiskFacts, Unit
from cluster.rules import bootstrap, outdated_record
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from commands.recovery import recover_preview
from hook.backups import sources
from hook.context.unit import Node
from hook.reconcile import served_data
from values import juju_run

_QUICK_QUORUM_CHECK = 1.0  # seconds
_HAS_QUORUM = "The cluster has quorum, so there is nothing to recover"
_BACKUPS_UNKNOWN = "The backups cannot be read now, so the charm cannot tell if they are newer"
_PREVIEW_RESTORE = "restore time=latest dry-run=true"
_EFFECT = (
    "Members that run on that data are not restarted, and nothing is deleted. The charm then "
    "applies the options and relations that Juju has now, and removes members whose units Juju "
    "does not list"
)


class _Survivors(msgspec.Struct, frozen=True):
    """The units that have the data of the current cluster.

    Attributes:
        disks: the raft position and the revision of each unit's data, by unit name.
        unreported: the units that have such data, but cannot be chosen or have not described it.
        broken: the units on whose data etcd cannot start.
        down: the units in `disks` whose machine does not respond.
        full: the running units whose data disk is full.
    """

    disks: Mapping[str, DiskFacts]
    unreported: list[str]
    broken: set[str]
    down: set[str]
    full: set[str]

    def has_newer_down(self, chosen: str) -> bool:
        """Return whether a unit that is down has newer usable data than the chosen unit."""
        return any(self.disks[unit] > self.disks[chosen] for unit in self.down - self.broken)


@registry.action("recover")
def _recover(host: ActionHost, unit: str, confirm: bool) -> dict[str, Any]:
    """Describe a recovery from quorum loss or, with `confirm`, start it."""
    host.require_leader()
    node = host.node
    if _must_follow_disks(node):
        return _follow_disks(host, unit, confirm=confirm)
    # A quick check is enough with `confirm`: the planner checks again, and allows for an election.
    _check_no_quorum(node, quick=confirm)

    survivors = _find_survivors(node)
    if unit.strip():
        chosen = _parse_choice(survivors, unit)
    else:
        _check_no_disk_is_full(survivors)
        chosen = _choose_newest(survivors)

    disk = survivors.disks[chosen]
    damage = recover_preview.damage_warning(node, chosen, disk)
    loss = _describe_loss(survivors, chosen, damage)
    if missing := bootstrap.list_missing_volumes(node.peers.units()):
        names = wording.join_names(missing)
        loss = f"The volume of {names} is not attached, and may have newer data\n{loss}"
    if confirm:
        if not unit.strip():
            _check_loses_least(host, survivors, chosen, damage)
        _start(host, chosen)
        started = f"The recovery from {chosen} has started. Follow it in juju status"
        results = {"message": f"{started}\n{loss}"}
    else:
        # `unit=` turns off `_check_loses_least`, and newer data can appear after a preview. So the
        # command has it only if the operator gave it, or if the preview shows why it is needed.
        names_unit = bool(unit.strip() or damage) or survivors.has_newer_down(chosen)
        results = _preview(host, chosen, disk, loss, names_unit=names_unit)
    return {"disks": _summarize_disks(survivors.disks), **results}


def _find_survivors(node: Node) -> _Survivors:
    """Return the data that a recovery can start from. Raise `ActionError` if there is none."""
    committed = node.peers.generation()

    def is_current(token: str | None) -> bool:
        # A unit that has been off since before the last restore still reports the replaced data.
        return committed is None or token == committed.token

    own = node.root.inspect_disk(facts=True)
    units = [u for u in node.peers.units() if is_current(u.disk.token)]
    disks = {u.name: u.disk.facts for u in units if u.alive and u.disk.facts}
    if own.facts is not None and is_current(own.token) and not node.peers.dying:
        disks[node.unit] = own.facts
    unreported = [u.name for u in units if u.name not in disks] if committed else []
    if not disks:
        raise ActionError(recover_preview.describe_missing_data(node.application, unreported))

    broken = {u.name for u in units if u.disk.broken}
    # A unit's report stays in its databag after its machine has died.
    others = [u for u in units if u.name in disks and u.name != node.unit]
    down = {u.name for u in others if u.peer_url and not firewall.is_machine_up(u.peer_url)}
    full = {u.name for u in others if u.disk.disk_full} - down
    if node.unit in disks and own.full:
        full.add(node.unit)
    return _Survivors(disks, unreported, broken, down, full)


def _parse_choice(survivors: _Survivors, typed: str) -> str:
    """Return the unit that the operator has named. Raise `ActionError` if it has no data."""
    # Accept a member name (`etcd-0`) as well as a unit name (`etcd/0`), because the action's
    # result lists each unit's data under its member name.
    unit = re.sub(r"-([0-9]+)$", r"/\1", typed.strip().lower())
    if unit not in survivors.disks:
        choices = ", ".join(sorted(survivors.disks))
        raise ActionError(f"{unit} has no data to recover from. Choose one of {choices}")
    return unit


def _choose_newest(survivors: _Survivors) -> str:
    """Return the unit with the newest usable data, among the running units if there are any."""

    def rank(unit: str) -> tuple[bool, bool, DiskFacts]:
        return unit not in survivors.down, unit not in survivors.broken, survivors.disks[unit]

    return max(survivors.disks, key=rank)


def _check_no_disk_is_full(survivors: _Survivors) -> None:
    """Raise `ActionError` if free space may bring back quorum, which would lose no write."""
    if survivors.full:
        raise ActionError(
            f"The disk is full on {', '.join(sorted(survivors.full))}. Nothing was changed. Free "
            "up space there first, and etcd starts again with its data. If that is impossible, "
            "name another unit's data with unit="
        )


def _check_loses_least(host: ActionHost, survivors: _Survivors, chosen: str, damage: str) -> None:
    """Raise `ActionError` if the data that the charm chose is unsound, or is not the newest.

    A remote that cannot be read stops nothing, because it may be lost with the other members.
    """
    choices = f"For the choices, run {juju_run.quoted(host.node.unit, 'recover')}"
    if survivors.has_newer_down(chosen):
        down = recover_preview.describe_down(sorted(survivors.down))
        raise ActionError(
            f"{down}. It has newer data than {chosen}. Nothing was changed. {choices}"
        )
    disk = survivors.disks[chosen]
    reach = _find_newer_backup(host) or 0
    if reach > disk.revision:
        raise ActionError(f"Nothing was changed. {_describe_newer(host, chosen, disk, reach)}")
    if damage:
        raise ActionError(f"Nothing was changed. {damage}. {choices}")


def _describe_newer(host: ActionHost, chosen: str, disk: DiskFacts, reach: int) -> str:
    """Return the command for each choice, given backups that reach beyond the chosen disk."""
    restore = juju_run.quoted(host.application, _PREVIEW_RESTORE)
    anyway = juju_run.quoted(host.node.unit, f"recover unit={chosen} confirm=true")
    return (
        f"The backups reach revision {reach}, but the database of {chosen} ends at "
        f"{disk.revision}. To keep those writes, start with {restore}. To use that disk anyway, "
        f"run {anyway}"
    )


def _describe_loss(survivors: _Survivors, chosen: str, damage: str) -> str:
    """Return which units are down, any damage to the chosen data, and which writes are lost."""
    down = recover_preview.describe_down(sorted(survivors.down)) if survivors.down else ""
    loss = recover_preview.describe_loss(chosen, survivors.disks, survivors.unreported)
    return "\n".join(filter(None, (damage, down, loss)))


def _summarize_disks(disks: Mapping[str, DiskFacts]) -> dict[str, str]:
    """Return a description of each unit's data, by member name."""
    return {
        unit.replace("/", "-"): f"revision {disk.revision}, term {disk.term}, index {disk.index}"
        for unit, disk in disks.items()
    }


def _preview(
    host: ActionHost, chosen: str, disk: DiskFacts, loss: str, *, names_unit: bool
) -> dict[str, Any]:
    """Return the results that describe the recovery, and the command that loses least."""
    node = host.node
    members, advice = recover_preview.check_other_members(node, chosen)
    action = f"recover unit={chosen} confirm=true" if names_unit else "recover confirm=true"
    command = juju_run.command(node.unit, action)
    reach = _find_newer_backup(host)
    backups = _BACKUPS_UNKNOWN if reach is None else ""
    if reach and reach > disk.revision:
        backups = _describe_newer(host, chosen, disk, reach)
        command = juju_run.command(host.application, _PREVIEW_RESTORE)
    needed = recover_preview.describe_needed_machine(chosen) if chosen != node.unit else ""
    return {
        "members": members,
        "message": "\n".join(filter(None, (backups, loss, advice, needed))),
        "run": command,
    }


def _start(host: ActionHost, chosen: str) -> None:
    """Have the planner propose the recovery. Raise `ActionError` if it does not."""
    node = host.node
    host.charm.reconcile(node, recover=chosen)
    if node.peers.proposal() is None:  # Quorum is back, or another step was more urgent.
        _check_no_quorum(node, quick=True)
        raise ActionError(
            f"The recovery from {chosen} did not start. See juju status for the cause, then "
            "try again"
        )


def _check_no_quorum(node: Node, *, quick: bool) -> None:
    """Raise `ActionError` if the cluster serves a linearizable read."""
    try:
        with node.client() as client:
            if quick:
                client.transport.timeout = _QUICK_QUORUM_CHECK
            client.health()
    except errors.EtcdError:
        return
    raise ActionError(_HAS_QUORUM)


def _find_newer_backup(host: ActionHost) -> int | None:
    """Return the result of `sources.find_reach`, or None if the backups cannot be opened."""
    with contextlib.suppress(errors.Error):
        return sources.find_reach(host.charm.build_backups(host.node))
    return None


# What `recover` does while Juju's generation record is older than the units' disks.


def _must_follow_disks(node: Node) -> bool:
    """Return whether the record is outdated, even if no hook has noticed that yet."""
    served_data.update_report(node)
    if node.state.me != node.state.me_at_start:
        node.peers.publish(node.state.me)
    return bool(data_gate.units_ahead(node.peers.generation(), node.peers.units()))


def _follow_disks(host: ActionHost, unit: str, *, confirm: bool) -> dict[str, Any]:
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
        message = _describe_disks(outdated_record.build_record(before, units).token, units)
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


def _describe_disks(token: str, units: Sequence[Unit]) -> str:
    """Return the preview of a record that names the data with this token."""
    holders = [u.name for u in outdated_record.find_holders(token, units)]
    outcome = "No unit reports any data, so you will have to restore a backup afterwards"
    if holders:
        names = wording.join_names(holders)
        outcome = f"This records the data on {names} as current. {_EFFECT}"
    message = f"Juju's records are older than the units' disks. {outcome}"
    if silent := [u.name for u in units if not u.cluster.ahead]:
        return (
            f"No newer data was reported by {wording.join_names(silent)}. If a machine or its "
            f"Juju agent is down, bring it back first. {message}"
        )
    return message
