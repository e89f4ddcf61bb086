"""The `revoke-client-certificate` action: stop trusting a client's certificate."""

from __future__ import annotations

from typing import Any

from commands.framework import registry
from commands.framework.action_base import ActionHost
from commands.members import restart
from hook.certificates import operator_clients
from hook.reconcile import fast_path


@registry.action("revoke-client-certificate")
def _revoke_client_certificate(host: ActionHost, serial: str, common_name: str) -> dict[str, Any]:
    host.require_leader()
    found = operator_clients.revoke_certificates(host.node, serial, common_name)
    results = {"revoked": " ".join(each.serial for each in found), "common-name": found[0].name}
    if set(found) & set(operator_clients.issued_certificates(host.node, expired=True)):
        # etcd checks a certificate only when a client connects.
        ending = restart.start_rolling_restart(host)
        results["message"] = f"Open connections end in a rolling restart. {ending}"
    else:  # A certificate for metrics never reaches etcd.
        fast_path.reconcile_soon(host.node)
    return results
