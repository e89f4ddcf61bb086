"""Executes the planner's steps that test, transfer or switch etcd releases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.model import steps
from etcd.release import downgrade
from hook.lifecycle import release_transfer, upgrade

if TYPE_CHECKING:
    from hook.context.unit import Node

DOWNGRADE_WAIT = 60.0  # seconds that a hook waits for etcd to downgrade its storage version


def execute(node: Node, step: steps.Step) -> None:
    """Execute one step. For `Restart` and `SwitchBack`, the caller then starts etcd."""
    match step:
        case steps.DryRun():
            upgrade.dry_run_release(node, step.record)
        case steps.EnableDowngrade():
            downgrade.downgrade_storage(node.client, step.version, DOWNGRADE_WAIT)
        case steps.CancelDowngrade():
            with node.client() as client:
                downgrade.cancel(client)
        case steps.Restart():
            upgrade.prepare_data(node, step.release)
            upgrade.switch_release(step.release)
        case steps.Switch():
            upgrade.switch_release(step.release)
        case steps.SwitchBack():
            upgrade.roll_back_release(node, step)
        case steps.FetchRelease():
            release_transfer.fetch_release(node, step.offers)
        case steps.ServeRelease():
            release_transfer.serve_release(node, step.release)
        case steps.StopServingRelease():
            release_transfer.stop_serving()
        case _:
            raise TypeError(f"no handler for {step!r}")
