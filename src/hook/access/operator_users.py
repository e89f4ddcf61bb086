"""Issues a client certificate to an operator, together with the etcd user that it needs."""

from __future__ import annotations

import contextlib
import logging
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from cluster.access import accounts
from cluster.access.model import DB_USER, ROOT, AccessView, AuthStore, OperatorClient
from cluster.model import versions
from etcd.client import auth
from hook.access import record
from hook.certificates import operator_clients
from tls.client_archive import BundleError
from tls.issued import ADMIN, FULL_ACCESS, Access
from values import juju_run

if TYPE_CHECKING:
    import pathlib

    from cluster.access.model import AccessRecord
    from hook.context.unit import Node
    from tls.ca import CA
    from tls.issued import IssuedCertificate

log = logging.getLogger(__name__)

FOREIGN = "as set in etcd"
"""How results name the access of a user that the charm did not create."""
_NO_ACCESS = "none"
_ENABLE_ATTEMPTS = 3


class Issued(msgspec.Struct, frozen=True):
    """A client certificate that was issued to an operator.

    Attributes:
        path: the archive with the credentials.
        access: what the holder can do, as text.
        new_password: the archive has another password than the user's previous one.
        warning: why the holder can do nothing yet, or "".
    """

    path: pathlib.Path
    certificate: IssuedCertificate
    access: str
    new_password: bool = False
    warning: str = ""


def to_client(certificate: IssuedCertificate) -> OperatorClient:
    """Return a certificate as the access policy sees it."""
    return OperatorClient(certificate.name, certificate.issued_at, *certificate.access)


def valid_clients(node: Node) -> tuple[OperatorClient, ...]:
    """Return the issued certificates that etcd accepts: not expired, revoked or rotated out.

    Raises:
        PeerError: the cluster's CAs cannot be read.
    """
    if not operator_clients.issued_certificates(node):
        return ()
    # Without the CAs, no certificate looks valid, and all users would be deleted.
    node.peers.require_authorities()
    return tuple(map(to_client, operator_clients.valid_certificates(node)))


def renewable_gateway_users(node: Node) -> set[str]:
    """Return the users whose password a renewal keeps, even shortly after the expiry."""
    certificates = operator_clients.valid_certificates(node, expired=True)
    return {each.name for each in certificates if each.access.gateway}


def describe_access(
    node: Node, client: OperatorClient, store: AuthStore, stored: AccessRecord
) -> str:
    """Return what the holder of a certificate can do while authentication is on."""
    name = client.user
    if name == ROOT:
        return ADMIN
    if store.is_foreign(name):
        return FOREIGN
    for grant in stored.grants:
        if any(credential.user == name for credential in grant.credentials):
            return Access(grant.prefix).describe()
    missing = store.enabled and name not in store.users
    if missing or not accounts.active_clients([client], stored, node.application):
        return _NO_ACCESS
    return Access(client.prefix, client.read_only).describe()


def finish_enabling(node: Node, *, db_related: bool) -> None:
    """Turn authentication on if the option asks for it, and the leader has not done so yet.

    Juju may run an action before the hooks for an option that was set just before it.

    Raises:
        errors.EtcdError: etcd does not respond.
    """
    if not (node.settings.authentication and node.runs("manage_users")):
        return
    managed = structs.replace(record.read_record(node.peers), managed_since=time.time())
    view = AccessView(
        node.application,
        time.time(),
        clients=valid_clients(node),
        db_related=db_related,
        unrecorded_clients=record.may_have_unrecorded(node),
    )
    wanted = accounts.wanted_accounts(view, managed)
    with node.client() as client:
        for _ in range(_ENABLE_ATTEMPTS):
            if client.auth_enabled():
                return
            store = auth.read_store(client)
            changes = [c for each in wanted.items() for c in accounts.plan_account(store, *each)]
            changes += accounts.plan_enable(store)
            # etcd rejects a change that the leader has made meanwhile.
            with contextlib.suppress(errors.RefusedError):
                auth.apply_changes(client, changes, record.read_passwords(node.peers))


def issue(
    node: Node,
    name: str,
    days: int,
    key_type: str,
    access: Access,
    *,
    classic: bool = False,
    inherited_ca: CA | None = None,
) -> Issued:
    """Issue a certificate, and create its user at once so that it works when the action returns.

    See `operator_clients.issue_certificate` for the arguments. Only the leader may issue a
    certificate for the JSON gateway, because it stores the password.

    Limits need authentication. Only credentials for the JSON gateway are issued with limits while
    it is off, because their client must switch to them before it is turned on.

    Raises:
        BundleError: the user cannot get this access. No certificate was issued.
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
    if access.limited and not (store.enabled or access.gateway):
        raise BundleError(
            "Authentication is off, so the certificate could read and write every key. No "
            f"certificate was issued. {accounts.describe_enabling(node.application)}. Then try "
            "again"
        )
    leak = _find_prefix_leak(node) if access.prefix else ""
    if leak and name not in grouped:  # A renewal is issued, or a working client would expire.
        raise BundleError(
            f"{leak}. No certificate was issued. Upgrade etcd first, starting with "
            f"{juju_run.quoted(node.application, 'upgrade')}"
        )
    if special and store.is_foreign(name):
        raise BundleError(
            f"etcd already has a user {name!r}. The charm did not create that user, and so will "
            "not change it. No certificate was issued. Choose another common-name"
        )
    known = record.read_passwords(node.peers) if access.gateway else {}
    kept = known.get(name, "") if name in renewable_gateway_users(node) else ""
    password = kept or auth.new_password() if access.gateway else ""
    client = OperatorClient(name, time.time(), *access)
    # Set up the user first. It may still have the wider access of a revoked certificate.
    ours = accounts.active_clients([client], stored, node.application)
    if ours and (special or store.enabled) and node.runs("manage_users"):
        others = grouped.get(name, [])
        managed = bool(stored.managed_since or node.settings.authentication)
        account = accounts.operator_account([*others, client], managed=managed)
        # Setting a password logs out its clients, even if it is the same password.
        reset = access.gateway and not (kept and any(other.gateway for other in others))
        changes = accounts.plan_account(store, name, account, reset_password=reset)
        with node.client() as online:
            auth.apply_changes(online, changes, {name: password})
            store = auth.read_store(online)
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
        record.write_passwords(node.peers, known | {name: password})
    if node.peers.is_leader():
        node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
    allowed = describe_access(node, client, store, stored)
    if leak:
        allowed += ", and reads all keys until etcd is upgraded"
    if not store.enabled and allowed != ADMIN:
        allowed = f"{ADMIN} until authentication is on, then {allowed}"
    warning = _describe_missing_user(node, name) if allowed == _NO_ACCESS else ""
    return Issued(path, certificate, allowed, bool(password) and not kept, warning)


def _find_prefix_leak(node: Node) -> str:
    with node.client() as client:
        return versions.describe_prefix_leak([client.status().version])


def _check_access(
    node: Node, name: str, access: Access, stored: AccessRecord, same_user: list[OperatorClient]
) -> None:
    """Raise BundleError if the user `name` cannot get the requested access.

    A user that belongs to the charm or to a related application can only get the default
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


def _read_store(node: Node, *, required: bool) -> AuthStore:
    """Return etcd's users and roles.

    If `required` is false, return an empty store when authentication is off or etcd does not
    respond.
    """
    try:
        with node.client() as client:
            return auth.read_store(client) if required or client.auth_enabled() else AuthStore()
    except errors.EtcdError as error:
        if required:
            raise
        log.info("Cannot read etcd's users. The leader will create the user later: %s", error)
        return AuthStore()


def _describe_missing_user(node: Node, name: str) -> str:
    if accounts.is_reserved(name, node.application):
        return f"The name {name!r} belongs to a member. Choose another common-name"
    return (
        f"Authentication is on, and etcd has no user {name!r}. Create it with `etcdctl user add`, "
        "or issue a certificate with a prefix and another common-name"
    )
