"""Issues a client certificate to an operator, together with the etcd user that it needs."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import msgspec

import errors
from cluster.access import accounts
from cluster.access.model import DB_USER, OperatorClient
from etcd.client import auth
from hook.access import passwords, record
from hook.certificates import operator_clients
from relations.peer.schema import PeerError
from tls.client_archive import BundleError
from tls.issued import FULL_ACCESS, Access

if TYPE_CHECKING:
    import pathlib

    from cluster.access.model import AccessRecord, AuthStore
    from hook.context.unit import Node
    from tls.ca import CA
    from tls.issued import IssuedCertificate

log = logging.getLogger(__name__)

_PATRONI = (
    "Patroni needs version 4.1.1 or later to use the password. Give an earlier version only the "
    "certificate, and keep authentication off"
)


class Issued(msgspec.Struct, frozen=True):
    """A client certificate that was issued to an operator.

    `path` is the archive with the credentials. `warning` says why the certificate's access differs
    from what the operator may expect, or is "".
    """

    path: pathlib.Path
    certificate: IssuedCertificate
    warning: str = ""


def valid_clients(node: Node) -> tuple[OperatorClient, ...]:
    """Return the issued certificates that etcd accepts: not expired, revoked or rotated out.

    Raises:
        PeerError: the cluster's CAs cannot be read.
    """
    if not operator_clients.issued_certificates(node):
        return ()
    states = operator_clients.certificate_states(node)
    if not states:  # Without the CAs, no certificate looks valid, and all users would be deleted.
        raise PeerError("Juju does not find the secret with the cluster's CAs")
    return tuple(
        OperatorClient(each.name, each.issued_at, *each.access)
        for each, state in states
        if state == "believed"
    )


def issue(
    node: Node,
    name: str,
    days: object,
    key_type: str,
    access: Access,
    *,
    classic: bool = False,
    inherited_ca: CA | None = None,
) -> Issued:
    """Issue a certificate, and create its user at once so that it works when the action returns.

    See `operator_clients.issue_certificate` for the arguments. Only the leader may issue a
    certificate for the JSON gateway, because it stores the password.

    Raises:
        BundleError: the user cannot get this access. Nothing was changed.
        errors.EtcdError: the access needs a user, and etcd does not respond.
    """
    stored = record.read_record(node.peers)
    special = access != FULL_ACCESS
    grouped = accounts.active_clients(valid_clients(node), stored, node.application)
    _check_access(node, name, access, stored, grouped.get(name, []))
    if special and not node.runs("manage_users"):
        raise BundleError(
            "A prefix, read-only or json-gateway needs a user in etcd, and the charm creates none "
            "during a takeover. No certificate was issued. Finish the takeover first"
        )
    store = _read_store(node, required=special)
    if special and store is not None and store.is_foreign(name):
        raise BundleError(
            f"etcd already has a user {name!r}. The charm did not create that user, and so will "
            "not change it. No certificate was issued. Choose another common-name"
        )
    known = passwords.read_passwords(node.peers) if access.gateway else {}
    in_use = any(client.gateway for client in grouped.get(name, ()))
    password = (in_use and known.get(name)) or auth.new_password() if access.gateway else ""
    path, certificate = operator_clients.issue_certificate(
        node,
        name,
        days,
        key_type,
        classic=classic,
        access=access,
        password=password,
        inherited_ca=inherited_ca,
    )
    if access.gateway:
        passwords.write_passwords(node.peers, known | {name: password})
    if name in stored.relation_users:
        warning = (
            f"The user {name!r} belongs to an etcd-client relation, so this certificate can use "
            "only that relation's prefix"
        )
        return Issued(path, certificate, warning)
    if (
        store is not None
        and node.runs("manage_users")
        and not accounts.is_reserved(name, node.application)
    ):
        clients = [*grouped.get(name, ()), OperatorClient(name, time.time(), *access)]
        account = accounts.operator_account(clients, managed=bool(stored.managed_since))
        _create_user(node, store, name, account, password, reset=access.gateway and not in_use)
    if node.peers.is_leader():
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
    warnings = (_warning(node, name, access, store, stored), _PATRONI if access.gateway else "")
    return Issued(path, certificate, ". ".join(filter(None, warnings)))


def _check_access(
    node: Node, name: str, access: Access, stored: AccessRecord, same_user: list[OperatorClient]
) -> None:
    """Raise BundleError if the user `name` cannot get the requested access.

    A user that belongs to the charm or to a related application can only get the default, full
    access. Also, all valid certificates of one user must have the same key prefix and read-only
    setting.
    """
    reserved = name == DB_USER or accounts.is_reserved(name, node.application)
    if access != FULL_ACCESS and (reserved or name in stored.relation_users):
        raise BundleError(
            f"The user {name!r} belongs to the charm or to a related application, so it cannot "
            "get a prefix, read-only or json-gateway. No certificate was issued. Choose another "
            "common-name"
        )
    for other in same_user:
        if (other.prefix, other.read_only) != (access.prefix, access.read_only):
            has = Access(other.prefix, other.read_only).describe()
            raise BundleError(
                f"A valid certificate for {name!r} has other limits ({has}), and all certificates "
                "of one user share them. No certificate was issued. Give the same prefix and "
                "read-only, choose another common-name, or revoke that certificate first"
            )


def _read_store(node: Node, *, required: bool) -> AuthStore | None:
    """Return etcd's users and roles.

    If `required` is false, return None when authentication is off or etcd does not respond.
    """
    try:
        with node.client() as client:
            return auth.read_store(client) if required or client.auth_enabled() else None
    except errors.EtcdError as error:
        if required:
            raise
        log.info("Cannot read etcd's users. The leader will create the user later: %s", error)
        return None


def _create_user(
    node: Node,
    store: AuthStore,
    name: str,
    account: accounts.Account,
    password: str,
    *,
    reset: bool,
) -> None:
    """Create or update one etcd user. If that fails, the leader's next reconcile tries again."""
    if not password and not store.enabled and account.admin:
        return
    changes = accounts.plan_account(store, name, account, reset_password=reset)
    try:
        with node.client() as client:
            auth.apply_changes(client, changes, {name: password})
    except errors.EtcdError as error:
        log.warning("Cannot create the etcd user %s yet. The leader will retry: %s", name, error)


def _warning(
    node: Node, name: str, access: Access, store: AuthStore | None, stored: AccessRecord
) -> str:
    if store is None:
        return ""
    if not store.enabled and (access.prefix or access.read_only):
        return (
            "Authentication is off, so this certificate can read and write every key. To enforce "
            f"its limits, run `juju config {node.application} authentication=true`"
        )
    created = access != FULL_ACCESS or (
        stored.managed_since and not accounts.is_reserved(name, node.application)
    )
    if store.enabled and name not in store.users and not created:
        return (
            f"Authentication is on, and etcd has no user {name!r}. Create it with `etcdctl user "
            "add`, or issue a certificate with a prefix and another common-name"
        )
    return ""
