"""The `revoke-client-certificate` action: stop trusting a client's certificate."""

from __future__ import annotations

from typing import Any

from commands.framework import registry
from commands.framework.action_base import ActionHost
from hook.certificates import operator_clients
from hook.reconcile import fast_path


@registry.action("revoke-client-certificate")
def _revoke_client_certificate(host: ActionHost, serial: str, common_name: str) -> dict[str, Any]:
    host.require_leader()
    found = operator_clients.revoke_certificates(host.node, serial, common_name)
    fast_path.reconcile_soon(host.node)
    return {"revoked": " ".join(each.serial for each in found), "common-name": found[0].name}
