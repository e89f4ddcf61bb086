"""The `revoke-client-certificate` action: stop trusting a client's certificate."""

from __future__ import annotations

from typing import Any

from cluster.analysis import wording
from commands.framework import registry
from commands.framework.action_base import ActionHost
from hook.certificates import cutoffs, operator_clients
from hook.reconcile import fast_path


@registry.action("revoke-client-certificate")
def _revoke_client_certificate(host: ActionHost, serial: str, common_name: str) -> dict[str, Any]:
    host.require_leader()
    trusted = operator_clients.valid_certificates(host.node, expired=True)
    found = operator_clients.revoke_certificates(host.node, serial, common_name)
    results = {"revoked": " ".join(each.serial for each in found), "common-name": found[0].name}
    # A certificate for metrics never reaches etcd, and a CA rotation has ended its connections.
    if set(found) & set(trusted):
        cutoffs.request(host.node, None)
        results["message"] = "Open connections end in a rolling restart. " + (
            f"The charm is paused, so run {wording.resume_command(host.application)}"
            if host.mode.paused
            else "Until then, `juju status` names the units from which the client may still read"
        )
    fast_path.reconcile_soon(host.node)
    return results
