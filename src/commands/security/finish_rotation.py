"""The `finish-rotation` action: stop waiting for clients to take a new CA."""

from __future__ import annotations

import time
from typing import Any

from commands.framework import registry
from commands.framework.action_base import ActionHost
from hook.reconcile import fast_path


@registry.action("finish-rotation")
def _finish_rotation(host: ActionHost) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    node.peers.end_overlap(time.time())
    fast_path.reconcile_soon(node)
    return {
        "message": "If a rotation was waiting for clients, that wait is over, and members will "
        "now stop trusting the old CAs and replaced client certificates. This also ends any "
        "reminder to restart clients for a renewed CA. Follow the progress with juju status"
    }
