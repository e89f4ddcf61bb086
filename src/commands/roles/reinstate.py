"""The `reinstate` action: bring a primary back after its standby was promoted by mistake."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.action_base import ActionHost
from hook.reconcile import fast_path

_WARNING = (
    "First remove the promoted application, or turn its machines off. This action cannot stop it, "
    "so both would serve. Its writes are not copied back. Restart every client that has used it, "
    "because this cluster's revisions are lower"
)


@registry.action("reinstate")
def _reinstate(host: ActionHost, confirm: bool, force: bool) -> dict[str, str]:
    del force
    host.require_leader()
    peers, labels = host.charm.peers, host.mode.orders
    results = {"overrules": "\n".join(labels), "warning": _WARNING}
    if not confirm:
        command = f"juju run {host.application}/leader reinstate confirm=true"
        return results | {"message": "nothing was changed", "run": command}
    peers.set_role_record(peers.role_record().reinstate(labels))
    peers.set_proposal(None)  # A restore that the promotion interrupted must not resume unasked.
    fast_path.reconcile_soon(host.node)
    return results | {"message": "The members start on their old data, unless the charm is paused"}
