"""The `generate-client-certificates` action: issue a certificate to an operator's client."""

from __future__ import annotations

import json
import pathlib
import time
from collections.abc import Mapping
from typing import Any

from backup.standby import updates
from backup.standby.mirror import Mirror
from cluster.model.mode import Stage
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.access import operator_users
from hook.backups.manager import EXPORT_KEY
from hook.certificates import scraper_clients
from hook.context.unit import Node
from hook.reconcile import fast_path
from hook.standby import adoption, export, export_updates
from tls import client_archive
from tls.ca import CA
from tls.issued import Access, IssuedCertificate
from values import juju_run
from values.juju_run import format_params

_DEFAULT_NAME = "operator"


@registry.action("generate-client-certificates")
def generate_client_certificates(
    host: ActionHost,
    validity_days: int,
    key_type: str,
    read_only: bool,
    json_gateway: bool,
    metrics: bool,
    prefix: str = "",
    common_name: str = "",
) -> dict[str, Any]:
    """Issue a client certificate, and pack it with its key and the server CA."""
    node = host.node
    _check_name_is_string(node.unit, host.given)
    if metrics:
        if prefix or read_only or json_gateway:
            raise ActionError(
                "A certificate for metrics has no access to keys, so it takes no prefix, "
                "read-only or json-gateway. No certificate was issued"
            )
        return _issue_for_metrics(host, common_name or "prometheus", validity_days, key_type)
    name = client_archive.check_common_name(common_name or _DEFAULT_NAME)
    access = Access(client_archive.check_prefix(prefix), read_only, json_gateway)
    if access.gateway:
        host.require_leader()
    if access.limited:
        operator_users.finish_enabling(node, db_related=host.charm.db.related)
    issued = operator_users.issue(
        node, name, validity_days, key_type, access, inherited_ca=inherited_ca(host)
    )
    return credential_results(node, issued)


def inherited_ca(host: ActionHost) -> CA | None:
    """On a standby, return the client CA that it will have after its promotion."""
    node = host.node
    if host.mode.stage is not Stage.STANDBY:
        return None
    found = export.read(host.charm.model, node)
    mirrored = updates.MIRRORED_FILE.inside(Mirror(host.charm.build_backups(node).workdir).path)
    update = updates.parse(mirrored.read(), found.keys)
    newest = export_updates.apply_update(found, update)
    return adoption.promoted_cas(node.peers, newest, is_drill=host.mode.drill).client


def _issue_for_metrics(host: ActionHost, name: str, days: int, key_type: str) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    path, issued = scraper_clients.issue(
        node, client_archive.check_common_name(name), days, key_type, inherited_ca(host)
    )
    fast_path.reconcile_soon(node)
    return {**_describe_certificate(node.unit, issued, path), "access": "metrics"}


def _check_name_is_string(unit: str, params: Mapping[str, Any]) -> None:
    """Reject a `common-name` that YAML has changed, such as 1e3, which becomes 1000.0."""
    name = params.get("common-name")
    if isinstance(name, bool | int | float):
        others = {k: v for k, v in params.items() if k != "common-name" and v not in ("", False)}
        rest = " ".join(format_params(others))
        again = juju_run.quoted(
            unit, f"generate-client-certificates 'common-name=\"NAME\"' {rest}"
        )
        raise client_archive.BundleError(
            f"Juju read common-name as {json.dumps(name)}, not as a string. No certificate was "
            f"issued. Run {again}"
        )


def _describe_certificate(
    unit: str, issued: IssuedCertificate, path: pathlib.Path
) -> dict[str, Any]:
    return {
        "common-name": issued.name,
        "serial": issued.serial,
        "expires": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(issued.expires_at)),
        "copy": {"cmd": client_archive.copy_command(unit, path)},
    }


def credential_results(node: Node, result: operator_users.Issued) -> dict[str, Any]:
    """Return an action's results for a new certificate, and have a hook publish it."""
    fast_path.invalidate()
    if node.peers.state().get(EXPORT_KEY):
        node.schedule_reconcile_exactly(0)  # so that a standby learns of the certificate at once
    results = _describe_certificate(node.unit, result.certificate, result.path)
    results["access"] = result.access
    if result.certificate.access.gateway:
        results["login"] = "new password" if result.new_password else "same password"
    if result.warning:
        results["warning"] = result.warning
    return results
