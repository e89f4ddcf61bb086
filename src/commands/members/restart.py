"""The `restart` action: restart etcd on every unit, one at a time."""

from __future__ import annotations

from typing import Any

from cluster.analysis import wording
from commands.framework import registry
from commands.framework.action_base import ActionHost
from hook.reconcile import fast_path


@registry.action("restart")
def _restart(host: ActionHost) -> dict[str, Any]:
    host.require_leader()
    return {"message": start_rolling_restart(host)}


def start_rolling_restart(host: ActionHost) -> str:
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
