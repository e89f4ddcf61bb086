"""Handlers of the actions on certificates and CAs."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import errors
from cluster.model import rotation_record
from commands import action_base, operations, rotate_ca_preview
from commands.action_base import ActionGroup, CharmInterface, RefusedError
from etcd.admin import formatting
from hook.certificates import manager as certificate_manager
from hook.certificates import operator_clients
from hook.context import deployment
from hook.context.unit import Node
from hook.reconcile import fast_path
from tls import client_archive, inventory
from tls.issued import IssuedCertificate

if TYPE_CHECKING:
    import pathlib

    import ops


_ROOT_WARNING = (
    "Authentication is on, or its state is unknown. This certificate is for the user root, who "
    "can read and change everything. Give each person a separate etcd user instead"
)
_CLASSIC_COMMON_NAME = "client"  # the classic charm packs EasyRSA's global client certificate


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
                "rotate-ca": self._on_rotate_ca,
                "finish-rotation": self._on_finish_rotation,
            }
        )

    @action_base.action_handler
    def _on_generate_client_certificates(self, event: ops.ActionEvent) -> dict[str, Any]:
        params = event.params
        node = self._charm.build_node()
        name = params.get("common-name")
        if name is None:
            name = deployment.default_common_name(node.peers)
        path, issued = operator_clients.issue_certificate(
            node, name, params["validity-days"], params["key-type"]
        )
        return _credential_results(node, path, issued)

    @action_base.action_handler
    def _on_package_client_credentials(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        path, issued = operator_clients.issue_certificate(
            node, _CLASSIC_COMMON_NAME, event.params["validity-days"], "rsa", classic=True
        )
        return _credential_results(node, path, issued)

    @action_base.action_handler
    def _on_certificates(self, event: ops.ActionEvent) -> dict[str, Any]:
        found = operations.certificates(self._charm.build_node().certificates)
        results = found.as_results(event.params["format"])
        relation_id = self._charm.certificates.relation_id
        if deployment.inherits_client_trust(self._etcd.config, self._charm.peers, relation_id):
            results["client-trust"] = (
                "Clients of the CA on the certificates relation are trusted, as they were before "
                f"the refresh. To end that, run `juju config {self._charm.app.name} "
                f"{deployment.TRUST_OPTION}=false`"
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
        return {**planned, "message": "The rotation has started. Follow it with juju status"}

    @action_base.action_handler
    def _on_finish_rotation(self, _: ops.ActionEvent) -> dict[str, Any]:
        self.require_leader("finish-rotation")
        node = self._charm.build_node()
        node.peers.end_overlap(time.time())
        fast_path.invalidate()
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
        return {
            "message": "Members will now stop trusting replaced CAs. Follow it with juju status"
        }


def _credential_results(
    node: Node, path: pathlib.Path, issued: IssuedCertificate
) -> dict[str, Any]:
    results: dict[str, Any] = {
        "common-name": issued.name,
        "serial": issued.serial,
        "expires": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(issued.until)),
        "copy": {"cmd": client_archive.copy_command(node.unit, path)},
    }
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
