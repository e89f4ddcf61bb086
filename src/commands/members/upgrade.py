"""The actions that check, start, pause and resume an upgrade or a downgrade of etcd."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import structs

from cluster.analysis import conflicts
from cluster.model import upgrade_record
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import View
from cluster.upgrade import preflight, rollout
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from commands.framework.result import CommandResult
from etcd.admin import formatting, membership
from hook import run
from hook.lifecycle import upgrade
from hook.reconcile import fast_path
from values import juju_run


@registry.action("upgrade")
@registry.action("downgrade")
@registry.action("pre-upgrade-check")
def _change_release(host: ActionHost, confirm: bool = False, to: str = "") -> dict[str, Any]:
    """Run the pre-upgrade checks or, with `confirm`, start an upgrade or a downgrade."""
    host.require_leader()
    node, view, _ = run.observe(host.charm, host.node)
    view = structs.replace(view, downgrade=host.action == "downgrade")
    local = upgrade.check_v2_store(node, preflight.route(view))
    if node.settings.extra:
        dropped = upgrade.find_dropped_settings(node, preflight.route(view))
        local.append(preflight.UpgradeCheck("the new release knows all extra-settings", dropped))
    if to or confirm:
        local += preflight.check_goal(view, to)
    if not confirm:
        return pre_upgrade_check(view, local).as_results()
    upgrade.begin(node, plan_release_change(view, host.action, local))
    fast_path.reconcile_soon(node)
    return {
        "message": f"The {host.action} has started. Each unit first tests the release on a copy "
        "of its data. Follow the progress with juju status"
    }


@registry.action("pause-upgrade")
@registry.action("resume-upgrade")
def _pause_or_resume(host: ActionHost) -> dict[str, Any]:
    host.require_leader()
    record = host.charm.peers.upgrade()
    paused = host.action == "pause-upgrade"
    if record is None or not record.is_running_on(host.charm.peers.generation()):
        raise ActionError("No upgrade or downgrade is in progress. Nothing was changed")
    host.charm.peers.set_upgrade(structs.replace(record, paused=paused))
    fast_path.reconcile_soon(host.node)
    return {"upgrade": "paused" if paused else "goes on"}


def pre_upgrade_check(view: View, local: Sequence[preflight.UpgradeCheck] = ()) -> CommandResult:
    """Check whether all units can go through the route to the new etcd release.

    `local` has the results of checks that need this machine as well as the view.
    """
    found = (*preflight.run_checks(view), *local)
    record = rollout.new_record(view)
    rows = [(gate.name, "no" if gate.problem else "yes") for gate in found]
    notes = [
        f"Failed: {gate.problem}" if gate.problem else f"Note: {gate.repair}"
        for gate in found
        if gate.problem or gate.repair
    ]
    data = [{"gate": gate.name, "problem": gate.problem} for gate in found]
    results = {
        "from": upgrade_record.version_of(record.previous),
        "to": upgrade_record.version_of(record.goal or record.to),
        "route": ", ".join(
            map(upgrade_record.version_of, (record.previous, *preflight.route(view)))
        ),
    }
    blocked = conflicts.list_obstacles(record.action, view.mode)
    if not blocked and not any(gate.problem for gate in found):
        action = f"upgrade to={results['to']}" if preflight.is_optional(view) else record.action
        results["run"] = juju_run.command(view.application, f"{action} confirm=true")
    table = formatting.format_table(("CHECK", "PASSED"), rows)
    return CommandResult("\n".join([table, *notes]), data, results, "gates")


def plan_release_change(
    view: View, verb: str, local: Sequence[preflight.UpgradeCheck] = ()
) -> Upgrade:
    """Return the record that starts an upgrade or a downgrade along the route.

    `verb` is the operator's choice, `upgrade` or `downgrade`. For `local`, see
    `pre_upgrade_check`.

    Raises:
        membership.OperatorError: a check failed, or the staged release needs the other direction.
    """
    problems = [gate.problem for gate in (*preflight.run_checks(view), *local) if gate.problem]
    if problems:
        raise membership.OperatorError(
            f"Cannot {verb}: {'; '.join(problems)}. Nothing was changed"
        )
    record = rollout.new_record(view)
    if record.action != verb:
        old = upgrade_record.version_of(record.previous)
        new = upgrade_record.version_of(record.to)
        raise membership.OperatorError(
            f"To change etcd from {old} to {new}, run the {record.action} action instead. "
            "Nothing was changed"
        )
    return record
