"""The `check-authentication` action: how authentication affects each client."""

from __future__ import annotations

from cluster.access.model import DB_USER
from commands.framework import registry
from commands.framework.action_base import ActionHost
from commands.framework.result import CommandResult
from etcd.admin import formatting
from etcd.client import auth
from hook.access import operator_users, record
from hook.certificates import operator_clients
from hook.context.unit import Node
from tls import issued
from values import juju_run

_COLUMNS = ("USER", "SOURCE", "ACCESS", "GRPC", "JSON GATEWAY")
_KEYS = ("user", "source", "access", "grpc", "json-gateway")
# The values of the table's GRPC and JSON GATEWAY columns for a client that authenticates with the
# common name in its certificate.
_BY_NAME = ("works", "rejected")
_BY_PASSWORD = ("password", "password")


@registry.action("check-authentication")
def _check_authentication(host: ActionHost) -> CommandResult:
    return describe_clients(host.node, db_related=host.charm.db.related)


def describe_clients(node: Node, *, db_related: bool) -> CommandResult:
    """Return the state of authentication and a row for each known client.

    Raises:
        errors.EtcdError: etcd does not respond.
    """
    with node.client() as client:
        store = auth.read_store(client)
    stored = record.read_record(node.peers)
    rows = [
        (
            each.name,
            f"certificate {each.serial}",
            operator_users.describe_access(node, operator_users.to_client(each), store, stored),
            *(_BY_PASSWORD if each.access.gateway else _BY_NAME),
        )
        for each in operator_clients.valid_certificates(node)
    ]
    if db_related:
        access = operator_users.FOREIGN if store.is_foreign(DB_USER) else issued.ADMIN
        rows.append((DB_USER, "db relation", access, *_BY_NAME))
    affected = sorted({row[0] for row in rows if row[-2:] == _BY_NAME})
    rows += [
        (each.user, f"etcd-client:{grant.relation}", f"read-write {grant.prefix}", *_BY_NAME)
        for grant in stored.grants
        for each in grant.credentials
    ]
    results = {"authentication": "on" if store.enabled else "off"}
    if affected:
        results["affected"] = ", ".join(affected)
        results["advice"] = (
            "With authentication on, the JSON gateway rejects the affected certificates. "
            "gRPC clients keep working. For Patroni, APISIX or curl, first get new credentials "
            "with "
            + juju_run.quoted(
                node.application, "generate-client-certificates common-name=NAME json-gateway=true"
            )
        )
    if (node.settings.trust_client_authority and node.external_ca) or node.peers.old_cas()[0]:
        results["warning"] = (
            "The charm does not know the clients of the other CA that etcd trusts. Create their "
            "users with etcdctl before you turn authentication on"
        )
    records = [dict(zip(_KEYS, row, strict=True)) for row in rows]
    return CommandResult(formatting.format_table(_COLUMNS, rows), records, results, "clients")
