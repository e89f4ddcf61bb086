"""Reads and changes etcd's users and roles."""

from __future__ import annotations

import logging
import secrets
from typing import TYPE_CHECKING

from cluster.access.accounts import AuthChange, AuthOperation
from cluster.access.model import READ, ROLE_PREFIX, ROOT, AuthStore, Permission
from etcd import proto

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from etcd.client.api import Client

log = logging.getLogger(__name__)

ALL_KEYS = Permission.for_prefix("")


def new_password() -> str:
    """Return a random password of 192 bits that needs no quoting in a shell or in YAML."""
    return f"p{secrets.token_hex(24)}"


def read_store(client: Client) -> AuthStore:
    """Return the names of all users and roles, with details for those that the charm manages."""
    call = client.transport.call
    users = _decode_names(call("Auth/UserList", proto.AuthUserListRequest()).users)
    roles = _decode_names(call("Auth/RoleList", proto.AuthRoleListRequest()).roles)
    marked = [role.removeprefix(ROLE_PREFIX) for role in roles if role.startswith(ROLE_PREFIX)]
    return AuthStore(
        enabled=client.auth_enabled(),
        users=users,
        roles=roles,
        user_roles={user: _read_roles(client, user) for user in users & {ROOT, *marked}},
        permissions={user: _read_permissions(client, ROLE_PREFIX + user) for user in marked},
    )


def read_write_permissions(client: Client) -> dict[str, frozenset[Permission]]:
    """Return the permissions with which each user may write. An administrator has `ALL_KEYS`.

    Raises:
        errors.EtcdError: etcd does not respond, or `client` is no administrator.
    """
    users = _decode_names(
        client.transport.call("Auth/UserList", proto.AuthUserListRequest()).users
    )
    roles = {user: _read_roles(client, user) for user in users}
    granted = {
        role: {ALL_KEYS} if role == ROOT else _read_permissions(client, role)
        for role in {role for own in roles.values() for role in own}
    }
    return {
        user: frozenset(each for role in own for each in granted[role] if each.mode != READ)
        for user, own in roles.items()
    }


def apply_changes(
    client: Client, changes: Iterable[AuthChange], passwords: Mapping[str, str]
) -> None:
    """Make the changes in order, and stop at the first that fails.

    `client` must act as `root`. A user that needs a password and has none in `passwords` gets a
    random one, which is not kept.
    """
    for change in changes:
        log.info("Changing etcd's access control: %s", _describe(change))
        method, request = _request(change, passwords.get(change.user) or new_password())
        client.transport.call(f"Auth/{method}", request)


def _describe(change: AuthChange) -> str:
    """Return a change for the log. Each name has a label, so that none reads as a password."""
    key = repr(change.permission.key) if change.permission else ""
    names = {"user": change.user, "role": change.role, "key": key}
    details = ", ".join(f"{label}={name}" for label, name in names.items() if name)
    return f"{change.operation.value} ({details})" if details else change.operation.value


def _request(change: AuthChange, new: str) -> tuple[str, proto.Message]:
    """Return the method of the Auth service for a change, and its request. `new` is a password."""
    user, role, password = map(_encode, (change.user, change.role, new))
    key, range_end, mode = change.permission or Permission(b"", b"", 0)
    permission = proto.Permission(permType=mode, key=key, range_end=range_end)
    requests: dict[AuthOperation, tuple[str, proto.Message]] = {
        AuthOperation.ADD_ROLE: ("RoleAdd", proto.AuthRoleAddRequest(name=role)),
        AuthOperation.DELETE_ROLE: ("RoleDelete", proto.AuthRoleDeleteRequest(role=role)),
        AuthOperation.GRANT_PERMISSION: (
            "RoleGrantPermission",
            proto.AuthRoleGrantPermissionRequest(name=role, perm=permission),
        ),
        AuthOperation.REVOKE_PERMISSION: (
            "RoleRevokePermission",
            proto.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=range_end),
        ),
        AuthOperation.ADD_USER: (
            "UserAdd",
            proto.AuthUserAddRequest(name=user, options=proto.UserAddOptions(no_password=True)),
        ),
        AuthOperation.ADD_USER_WITH_PASSWORD: (
            "UserAdd",
            proto.AuthUserAddRequest(name=user, password=password, options=proto.UserAddOptions()),
        ),
        AuthOperation.SET_PASSWORD: (
            "UserChangePassword",
            proto.AuthUserChangePasswordRequest(name=user, password=password),
        ),
        AuthOperation.DELETE_USER: ("UserDelete", proto.AuthUserDeleteRequest(name=user)),
        AuthOperation.GRANT_ROLE: (
            "UserGrantRole",
            proto.AuthUserGrantRoleRequest(user=user, role=role),
        ),
        AuthOperation.REVOKE_ROLE: (
            "UserRevokeRole",
            proto.AuthUserRevokeRoleRequest(name=user, role=role),
        ),
        AuthOperation.ENABLE: ("AuthEnable", proto.AuthEnableRequest()),
        AuthOperation.DISABLE: ("AuthDisable", proto.AuthDisableRequest()),
    }
    return requests[change.operation]


def _read_roles(client: Client, user: str) -> frozenset[str]:
    request = proto.AuthUserGetRequest(name=_encode(user))
    return _decode_names(client.transport.call("Auth/UserGet", request).roles)


def _read_permissions(client: Client, role: str) -> frozenset[Permission]:
    request = proto.AuthRoleGetRequest(role=_encode(role))
    response: proto.AuthRoleGetResponse = client.transport.call("Auth/RoleGet", request)
    return frozenset(Permission(each.key, each.range_end, each.permType) for each in response.perm)


def _encode(name: str) -> bytes:
    """Return the bytes of a name. etcd accepts names that are not valid UTF-8."""
    return name.encode(errors="surrogateescape")


def _decode_names(names: Iterable[bytes]) -> frozenset[str]:
    return frozenset(name.decode(errors="surrogateescape") for name in names)
