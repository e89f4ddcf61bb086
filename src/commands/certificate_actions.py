"""Handlers of the actions on certificates and CAs."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

import errors
from cluster.model import rotation_record
from commands import action_base, operations
from commands.action_base import ActionGroup, CharmInterface, RefusedError
from commands.previews import authentication_preview, rotate_ca_preview
from etcd.admin import formatting
from hook.access import operator_users
from hook.certificates import manager as certificate_manager
from hook.certificates import operator_clients
from hook.context import deployment
from hook.context.unit import Node
from hook.reconcile import fast_path
from tls import client_archive, inventory
from tls.issued import FULL_ACCESS, Access

if TYPE_CHECKING:
    from collections.abc import Mapping

    import ops


_ROOT_WARNING = (
    "This certificate is for the user root, who can read and change everything even with "
    "authentication on. Authentication is on or may be on, so give each person a separate etcd "
    "user instead"
)
_CLASSIC_COMMON_NAME = "client"  # the name that the classic etcd charm's tarball uses


class CertificateActions(ActionGroup):
    """Handles the certificate actions."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface):
        super().__init__(etcd, charm, "certificate-actions")
        self.observe(
            {
                "generate-client-certificates": self._on_generate_client_certificates,
                "package-client-credentials": self._on_package_client_credentials,
                "certificates": self._on_certificates,
                "list-client-certificates": self._on_list_client_certificates,
                "revoke-client-certificate": self._on_revoke_client_certificate,
                "check-authentication": self._on_check_authentication,
                "rotate-ca": self._on_rotate_ca,
                "finish-rotation": self._on_finish_rotation,
            }
        )

    @action_base.action_handler
    def _on_generate_client_certificates(self, event: ops.ActionEvent) -> dict[str, Any]:
        params = event.params
        node = self._charm.build_node()
        name = _common_name(node, params)
        access = Access(
            client_archive.check_prefix(params.get("prefix", "")),
            params.get("read-only", False),
            params.get("json-gateway", False),
        )
        if access.gateway:
            self.require_leader("generate-client-certificates", params)
        days, key_type = params["validity-days"], params["key-type"]
        return _credential_results(node, operator_users.issue(node, name, days, key_type, access))

    @action_base.action_handler
    def _on_package_client_credentials(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        days = event.params["validity-days"]
        result = operator_users.issue(
            node, _CLASSIC_COMMON_NAME, days, "rsa", FULL_ACCESS, classic=True
        )
        return _credential_results(node, result)

    @action_base.action_handler
    def _on_check_authentication(self, event: ops.ActionEvent) -> dict[str, Any]:
        return authentication_preview.describe_clients(
            self._charm.build_node(), event.params["format"], db_related=self._charm.db.related
        )

    @action_base.action_handler
    def _on_certificates(self, event: ops.ActionEvent) -> dict[str, Any]:
        found = operations.certificates(self._charm.build_node().certificates)
        results = found.as_results(event.params["format"])
        relation_id = self._charm.certificates.relation_id
        if deployment.inherits_client_trust(self._etcd.config, self._charm.peers, relation_id):
            results["client-trust"] = (
                "etcd trusts every client certificate signed by the CA on the certificates "
                "relation, as it did before the charm was refreshed. To stop trusting them, run "
                f"`juju config {self._charm.app.name} {deployment.TRUST_OPTION}=false`"
            )
        return results

    @action_base.action_handler
    def _on_list_client_certificates(self, event: ops.ActionEvent) -> dict[str, Any]:
        records = [
            {
                "serial": each.serial,
                "common-name": each.name,
                "made": inventory.date(each.made),
                "ends": inventory.date(each.until),
                "unit": each.unit,
                "state": state,
            }
            for each, state in operator_clients.certificate_states(self._charm.build_node())
        ]
        if event.params["format"] == "json":
            return {"certificates": formatting.to_json(records)}
        columns = ("SERIAL", "COMMON NAME", "ISSUED", "EXPIRES", "UNIT", "STATE")
        return {
            "certificates": formatting.format_table(
                columns, [list(each.values()) for each in records]
            )
        }

    @action_base.action_handler
    def _on_revoke_client_certificate(self, event: ops.ActionEvent) -> dict[str, Any]:
        self.require_leader("revoke-client-certificate", event.params)
        node = self._charm.build_node()
        serial, name = (event.params[key] for key in ("serial", "common-name"))
        found = operator_clients.revoke_certificates(node, str(serial), str(name))
        node.schedule_reconcile_exactly(0)  # so that this unit updates its own CRL too
        return {
            "revoked": " ".join(each.serial for each in found),
            "common-name": found[0].name,
        }

    @action_base.action_handler
    def _on_rotate_ca(self, event: ops.ActionEvent) -> dict[str, Any]:
        self.require_leader("rotate-ca", event.params)
        node, domain = self._charm.build_node(), event.params["domain"]
        if problem := rotate_ca_preview.blocking_reason(node, domain):
            raise RefusedError(f"{problem}. Nothing was changed")
        planned = rotate_ca_preview.describe_rotation(node, domain)
        if domain == rotation_record.CLIENT and (
            remote := self._charm.db.cross_model_relation_ids
        ):
            planned["warning"] = rotate_ca_preview.cross_model_warning(remote)
        if not event.params["confirm"]:
            command = f"juju run {node.unit} rotate-ca domain={domain} confirm=true"
            return {**planned, "message": "nothing was changed", "run": command}
        node.peers.rotate(domain)
        fast_path.invalidate()
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
        return {
            **planned,
            "message": "The rotation has started. Follow the progress with juju status",
        }

    @action_base.action_handler
    def _on_finish_rotation(self, _: ops.ActionEvent) -> dict[str, Any]:
        self.require_leader("finish-rotation")
        node = self._charm.build_node()
        node.peers.end_overlap(time.time())
        fast_path.invalidate()
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
        return {
            "message": "The wait for clients is over, and members will now stop trusting "
            "the old CAs. Follow the progress with juju status"
        }


def _common_name(node: Node, params: Mapping[str, Any]) -> str:
    """Return the user that `generate-client-certificates` issues a certificate for."""
    name = params.get("common-name")
    if isinstance(name, bool | int | float):
        others = {k: v for k, v in params.items() if k != "common-name" and v not in ("", False)}
        raise client_archive.BundleError(
            f"Juju read common-name as {json.dumps(name)}, not as a string. No certificate was "
            f"issued. Run `juju run {node.unit} generate-client-certificates "
            f"'common-name=\"NAME\"' {' '.join(action_base.format_params(others))}`"
        )
    if name is None:
        return deployment.default_common_name(node.peers)
    return client_archive.check_common_name(name)


def _credential_results(node: Node, result: operator_users.Issued) -> dict[str, Any]:
    issued = result.certificate
    results: dict[str, Any] = {
        "common-name": issued.name,
        "serial": issued.serial,
        "expires": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(issued.until)),
        "copy": {"cmd": client_archive.copy_command(node.unit, result.path)},
    }
    if issued.access != FULL_ACCESS:
        results["access"] = issued.access.describe()
    if result.warning:
        results["warning"] = result.warning
    if issued.name == certificate_manager.ADMIN and _may_have_auth_enabled(node):
        results["warning"] = _ROOT_WARNING
    return results


def _may_have_auth_enabled(node: Node) -> bool:
    """Return whether authentication is enabled. Assume that it is if etcd does not say."""
    try:
        with node.client() as client:
            return client.auth_enabled() is not False
    except errors.EtcdError:
        return True
