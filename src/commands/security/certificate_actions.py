"""Handlers of the actions on certificates and CAs."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

from msgspec import structs

import errors
from backup import keeper_files
from backup.standby import updates
from backup.standby.mirror import Mirror
from cluster.model import rotation_record
from cluster.model.mode import Stage
from commands.framework import registry
from commands.framework.action_base import ActionHost, RefusedError
from commands.framework.result import CommandResult
from commands.members import cluster_commands
from commands.security import check_authentication, rotate_ca
from etcd.admin import formatting
from hook.access import operator_users
from hook.backups.manager import EXPORT_KEY
from hook.certificates import deadlines, operator_clients, scraper_clients
from hook.certificates import manager as certificate_manager
from hook.context import deployment
from hook.context.unit import Node
from hook.reconcile import fast_path
from hook.standby import export, merging
from tls import client_archive, deadline, inventory
from tls.issued import FULL_ACCESS, Access, IssuedCertificate
from values import juju_run
from values.action_params import format_params

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Mapping

    from tls.ca import CA


_ROOT_WARNING = (
    "This certificate is for the user root, who can read and change everything even with "
    "authentication on. Authentication is on or may be on, so give each person a separate etcd "
    "user instead"
)
_CLASSIC_COMMON_NAME = "client"  # the name that the classic etcd charm's tarball uses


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
            raise RefusedError(
                "A certificate for metrics has no access to keys, so it takes no prefix, "
                "read-only or json-gateway. No certificate was issued"
            )
        return _issue_for_metrics(host, common_name or "prometheus", validity_days, key_type)
    name = (
        client_archive.check_common_name(common_name)
        if common_name
        else deployment.default_common_name(node.peers)
    )
    access = Access(client_archive.check_prefix(prefix), read_only, json_gateway)
    if access.gateway:
        host.require_leader()
    issued = operator_users.issue(
        node, name, validity_days, key_type, access, inherited_ca=_inherited_ca(host)
    )
    return _credential_results(node, issued)


def _inherited_ca(host: ActionHost) -> CA | None:
    """On a standby, return the client CA that it will have after its promotion."""
    node = host.node
    if host.mode.stage is not Stage.STANDBY:
        return None
    found = export.read(host.charm.model, node)
    path = Mirror(host.charm.build_backups(node).workdir).path / updates.FILE
    cas = export.promoted_cas(node.peers, merging.apply(found, updates.read(path, found.keys)))
    return cas.client


def _issue_for_metrics(host: ActionHost, name: str, days: int, key_type: str) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    path, issued = scraper_clients.issue(
        node, client_archive.check_common_name(name), days, key_type, _inherited_ca(host)
    )
    fast_path.reconcile_soon(node)
    return {**_describe_certificate(node.unit, issued, path), "access": "metrics"}


@registry.action("package-client-credentials")
def _package_client_credentials(host: ActionHost, validity_days: int) -> dict[str, Any]:
    issued = operator_users.issue(
        host.node,
        _CLASSIC_COMMON_NAME,
        validity_days,
        "rsa",
        FULL_ACCESS,
        classic=True,
        inherited_ca=_inherited_ca(host),
    )
    return _credential_results(host.node, issued)


@registry.action("check-authentication")
def _check_authentication(host: ActionHost) -> CommandResult:
    return check_authentication.describe_clients(host.node, db_related=host.charm.db.related)


@registry.action("certificates")
def _certificates(host: ActionHost) -> CommandResult:
    charm = host.charm
    found = cluster_commands.certificates(host.node.certificates)
    relation_id = charm.certificates.relation_id
    now = time.time()
    if near := deadline.announced(deadline.read(keeper_files.DEADLINES), now):
        text = "\n".join(each.describe(now) for each in near)
        found = structs.replace(found, results={"deadlines": text})
    if not deployment.inherits_client_trust(charm.model.config, charm.peers, relation_id):
        return found
    trust = (
        "etcd trusts every client certificate signed by the CA on the certificates relation, as "
        "it did before the charm was refreshed. To stop trusting them, run "
        f"`juju config {charm.app.name} {deployment.TRUST_OPTION}=false`"
    )
    return structs.replace(found, results={**found.results, "client-trust": trust})


@registry.action("list-client-certificates")
def _list_client_certificates(host: ActionHost) -> CommandResult:
    node = host.node
    now = time.time()
    scrapers = operator_clients.scraper_certificates(node, expired=True)
    states = [
        *operator_clients.certificate_states(node, expired=True),
        *((each, "metrics-only") for each in scrapers),
    ]
    unreplaced = deadlines.list_unreplaced(node)
    records = [
        {
            "serial": each.serial,
            "common-name": each.name,
            "made": inventory.date(each.issued_at),
            "ends": inventory.date(each.expires_at),
            "unit": each.unit,
            "state": state if each.expires_at > now else "expired",
        }
        for each, state in states
        if each.expires_at > now or each in unreplaced
    ]
    columns = ("SERIAL", "COMMON NAME", "ISSUED", "EXPIRES", "UNIT", "STATE")
    table = formatting.format_table(columns, [list(each.values()) for each in records])
    return CommandResult(table, records, output_key="certificates")


@registry.action("revoke-client-certificate")
def _revoke_client_certificate(host: ActionHost, serial: str, common_name: str) -> dict[str, Any]:
    host.require_leader()
    found = operator_clients.revoke_certificates(host.node, serial, common_name)
    fast_path.reconcile_soon(host.node)
    return {"revoked": " ".join(each.serial for each in found), "common-name": found[0].name}


@registry.action("rotate-ca")
def _rotate_ca(host: ActionHost, domain: str, confirm: bool) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    if problem := rotate_ca.blocking_reason(node.peers, domain):
        raise RefusedError(f"{problem}. Nothing was changed")
    planned = rotate_ca.describe_rotation(node, domain)
    if domain == rotation_record.CLIENT and (remote := host.charm.db.cross_model_relation_ids):
        planned["warning"] = rotate_ca.cross_model_warning(remote)
    if domain == rotation_record.CLIENT and node.peers.state().get(EXPORT_KEY):
        planned["standby"] = (
            "A standby cannot learn the new CA's key by itself. Once the rotation has started, "
            f"run {juju_run.quoted(node.unit, 'export-credentials')}, and update the "
            "standby's secret"
        )
    if not confirm:
        command = juju_run.command(node.unit, f"rotate-ca domain={domain} confirm=true")
        return {**planned, "message": "nothing was changed", "run": command}
    node.peers.rotate(domain)
    fast_path.reconcile_soon(node)
    return {
        **planned,
        "message": "The rotation has started. Follow the progress with juju status",
    }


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
        "access": issued.access.describe(),
        "copy": {"cmd": client_archive.copy_command(unit, path)},
    }


def _credential_results(node: Node, result: operator_users.Issued) -> dict[str, Any]:
    fast_path.invalidate()
    if node.peers.state().get(EXPORT_KEY):
        node.schedule_reconcile_exactly(0)  # so that a standby learns of the certificate at once
    issued = result.certificate
    results = _describe_certificate(node.unit, issued, result.path)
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
