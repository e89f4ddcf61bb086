"""Derives the etcd users that should exist, and the changes that create and delete them."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

from cluster.access.model import (
    CHARM_PREFIX,
    DB_USER,
    READ,
    ROLE_PREFIX,
    ROOT,
    AccessRecord,
    AccessView,
    AuthStore,
    OperatorClient,
    Permission,
)
from values import juju_run


class AuthOperation(enum.Enum):
    """A request to etcd's Auth service."""

    ADD_ROLE = "add role"
    DELETE_ROLE = "delete role"
    GRANT_PERMISSION = "grant permission"
    REVOKE_PERMISSION = "revoke permission"
    ADD_USER = "add user"
    ADD_USER_WITH_PASSWORD = "add user with password"  # noqa: S105
    SET_PASSWORD = "set password"  # noqa: S105
    DELETE_USER = "delete user"
    GRANT_ROLE = "grant role"
    REVOKE_ROLE = "revoke role"
    ENABLE = "enable authentication"
    DISABLE = "disable authentication"


class AuthChange(NamedTuple):
    """One change to etcd's users and roles. It never contains a password."""

    operation: AuthOperation
    user: str = ""
    role: str = ""
    permission: Permission | None = None


class Account(msgspec.Struct, frozen=True):
    """A user that the charm maintains.

    Attributes:
        permissions: the permissions of the role that the charm creates for this user.
        admin: whether the user also has the role `root`, which allows everything.
        has_password: whether the user can log in with a password. etcd cannot add a password to a
            user that was created without one, so the user of every issued certificate gets a
            password. The charm keeps that password only if a JSON gateway client needs it.
        create: whether to create a missing user. If false, only an existing user is maintained.
    """

    permissions: frozenset[Permission] = frozenset()
    admin: bool = False
    has_password: bool = False
    create: bool = True


def is_reserved(user: str, application: str) -> bool:
    """Return whether the name belongs to the administrator or to a member's own certificate.

    The JSON gateway of etcd 3.4 connects with the server certificate. If a user had that
    certificate's name, every client of the gateway would get the user's permissions.
    """
    member = rf"{re.escape(application)}-\d+(-[0-9a-f]+)?"
    return user == ROOT or re.fullmatch(member, user) is not None


def describe_enabling(application: str) -> str:
    """Return the commands that turn authentication on without locking out a client."""
    return (
        f"Run {juju_run.quoted(application, 'check-authentication')} to see which clients need "
        f"new credentials first, then `juju config {application} authentication=true`"
    )


def operator_account(clients: Sequence[OperatorClient], *, managed: bool) -> Account:
    """Return the account of a user for whom an operator has issued certificates.

    If any of the certificates is limited to a prefix or to reading, the user is limited too.
    `managed` means that the charm turned authentication on. If an operator did that by hand, the
    charm creates no administrator, because the operator may have left it out on purpose.
    """
    permissions = frozenset(
        Permission.for_prefix(client.prefix, read_only=client.read_only)
        for client in clients
        if client.limited
    )
    requested = bool(permissions) or any(client.gateway for client in clients)
    return Account(permissions, not permissions, has_password=True, create=managed or requested)


def active_clients(
    clients: Iterable[OperatorClient], record: AccessRecord, application: str
) -> dict[str, list[OperatorClient]]:
    """Group by user the certificates that operators have issued.

    Reserved users and users that a relation uses are left out. So is a certificate that was issued
    before a relation stopped using its user (`AccessRecord.released`).
    """
    held = record.relation_users
    grouped: dict[str, list[OperatorClient]] = {}
    for client in clients:
        released = client.issued_at <= record.released.get(client.user, -1.0)
        if not (released or client.user in held or is_reserved(client.user, application)):
            grouped.setdefault(client.user, []).append(client)
    return grouped


def wanted_accounts(view: AccessView, record: AccessRecord) -> dict[str, Account]:
    """Return the etcd users that should exist, by name.

    `record` is the newly planned access record, not the previous hook's `view.record`.
    """
    managed = bool(record.managed_since)
    accounts = {
        user: operator_account(clients, managed=managed)
        for user, clients in active_clients(view.clients, record, view.application).items()
    }
    needed_by_db = view.db_related and view.etcd is not None and view.etcd.enabled
    if view.db_related or view.unrecorded_clients:
        shared = accounts.get(DB_USER, Account(admin=True, has_password=True, create=managed))
        accounts[DB_USER] = structs.replace(shared, create=shared.create or needed_by_db)
    prefixes: dict[str, set[Permission]] = {}
    for grant in record.grants:
        for credential in grant.credentials:
            prefixes.setdefault(credential.user, set()).update(_relation_permissions(grant.prefix))
    return accounts | {user: Account(frozenset(each)) for user, each in prefixes.items()}


def _relation_permissions(prefix: str) -> list[Permission]:
    """Return read and write access to a prefix, but only read access to the charm's keys in it.

    Without that read access, etcd would reject a listing or a watch of the whole prefix.
    """
    whole = Permission.for_prefix(prefix)
    own = Permission.for_prefix(CHARM_PREFIX)
    if not CHARM_PREFIX.startswith(prefix):
        return [whole]
    below = whole._replace(range_end=own.key)
    above = whole._replace(key=own.range_end)
    return [below, own._replace(mode=READ), above]


def plan_changes(
    etcd: AuthStore,
    accounts: Mapping[str, Account],
    stale_passwords: Iterable[str] = (),
    inherited: Iterable[str] = (),
) -> list[AuthChange]:
    """Return the changes that make the charm's users and roles match `accounts`.

    Users and roles that the charm did not create are never changed. The sequence can be
    interrupted anywhere: planning again completes it. `stale_passwords` names the users whose
    password in etcd may differ from the charm's. The `inherited` users are not deleted.
    """
    stale = set(stale_passwords)
    changes: list[AuthChange] = []
    for user in sorted(etcd.permissions.keys() - set(inherited)):
        foreign = etcd.is_foreign(user)
        if user in accounts and not foreign:
            continue
        if user in etcd.users and not foreign and user != ROOT:
            changes.append(AuthChange(AuthOperation.DELETE_USER, user))
        changes.append(AuthChange(AuthOperation.DELETE_ROLE, role=ROLE_PREFIX + user))
    for user, account in sorted(accounts.items()):
        changes += plan_account(etcd, user, account, reset_password=user in stale)
    return changes


def plan_account(
    etcd: AuthStore, user: str, account: Account, *, reset_password: bool = False
) -> Iterator[AuthChange]:
    """Yield the changes for one user. Old access is revoked before new access is granted."""
    if etcd.is_foreign(user) or not (account.create or user in etcd.permissions):
        return
    role = ROLE_PREFIX + user
    held = etcd.user_roles.get(user, frozenset())
    granted = etcd.permissions.get(user, frozenset())
    if user not in etcd.permissions:
        yield AuthChange(AuthOperation.ADD_ROLE, role=role)
    if user not in etcd.users:
        add = (
            AuthOperation.ADD_USER_WITH_PASSWORD
            if account.has_password
            else AuthOperation.ADD_USER
        )
        yield AuthChange(add, user)
    elif reset_password:
        yield AuthChange(AuthOperation.SET_PASSWORD, user)
    if ROOT in held and not account.admin:
        yield AuthChange(AuthOperation.REVOKE_ROLE, user, ROOT)
    for permission in sorted(granted - account.permissions):
        yield AuthChange(AuthOperation.REVOKE_PERMISSION, role=role, permission=permission)
    for permission in sorted(account.permissions - granted):
        yield AuthChange(AuthOperation.GRANT_PERMISSION, role=role, permission=permission)
    if role not in held:
        yield AuthChange(AuthOperation.GRANT_ROLE, user, role)
    if account.admin and ROOT not in held:
        yield AuthChange(AuthOperation.GRANT_ROLE, user, ROOT)


def list_narrowed_users(etcd: AuthStore, accounts: Mapping[str, Account]) -> Iterator[str]:
    """Yield each user that stays, but will lose keys that it can read now."""
    for user, account in accounts.items():
        if account.admin or user not in etcd.permissions or etcd.is_foreign(user):
            continue
        before, after = etcd.permissions[user], account.permissions
        kept = all(any(_covers(new, old) for new in after) for old in before)
        if ROOT in etcd.user_roles.get(user, ()) or not kept:
            yield user


def _covers(new: Permission, old: Permission) -> bool:
    endless = b"\0"
    ends_later = new.range_end == endless or endless != old.range_end <= new.range_end
    return new.key <= old.key and ends_later


def plan_enable(etcd: AuthStore) -> Iterator[AuthChange]:
    """Yield the changes that turn authentication on.

    A missing `root` is created without a password, so only a certificate can log in as `root`.
    """
    if ROOT not in etcd.roles:
        yield AuthChange(AuthOperation.ADD_ROLE, role=ROOT)
    if ROOT not in etcd.users:
        yield AuthChange(AuthOperation.ADD_USER, ROOT)
    if ROOT not in etcd.user_roles.get(ROOT, ()):
        yield AuthChange(AuthOperation.GRANT_ROLE, ROOT, ROOT)
    yield AuthChange(AuthOperation.ENABLE)
