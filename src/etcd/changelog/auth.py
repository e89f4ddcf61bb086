"""The state of etcd's authentication, and how to enable it in a snapshot file.

Users, roles and the enabled flag are not part of the key space: changing them creates no revision
and no watch event. etcd counts changes of users and roles in a separate *auth revision*. `auth
disable` increments that counter, but `auth enable` does not. So the pair (counter, flag)
identifies a state, and a later state always compares greater.
"""

from __future__ import annotations

import pathlib
from typing import NamedTuple

from etcd import proto
from etcd.client.api import Client
from etcd.storage import bbolt, bbolt_writer

NO_USERS = 1
"""The auth revision of a cluster in which no user or role was ever created."""
_ROOT = b"root"


class AuthState(NamedTuple):
    """A state of authentication. Within one cluster, a later state compares greater.

    `revision` is the auth revision, 0 if unknown.
    """

    revision: int
    enabled: bool


def read_state(file: bbolt.File) -> AuthState:
    """Return the state stored in a database file."""
    enabled = file.get(file.bucket(b"auth"), b"authEnabled") == b"\x01"
    return AuthState(bbolt.auth_revision(file), enabled)


def read_current(client: Client) -> AuthState:
    """Return the auth state of a running cluster.

    The auth revision is read only while authentication is enabled. When it is disabled, users and
    roles have no effect, so they are not worth the raft log entry that the reading adds.

    Raises:
        errors.EtcdError: etcd does not respond.
    """
    if not client.auth_enabled():
        return AuthState(0, False)
    return AuthState(client.auth_revision() or client.auth_revision_from_metrics(), True)


def differs(client: Client, state: AuthState) -> bool:
    """Return whether the auth state has changed since `state`, as far as `read_current` shows."""
    current = read_current(client)
    return current.enabled != state.enabled or current.revision > state.revision


def enable(path: pathlib.Path) -> None:
    """Enable authentication in a snapshot, in place. Do nothing if it is already enabled.

    etcd requires a user `root` with the role `root`. If the user is missing, it is created without
    a password, so that only a client certificate with the common name `root` can act as it.

    Args:
        path: a private copy of a snapshot. Discard it if this function fails.

    Raises:
        ValueError: the file is not a valid etcd database.
        OSError: the file cannot be read or written.
    """
    with bbolt.File(path) as file:
        if read_state(file).enabled:
            return
    with bbolt_writer.edit(path) as change:
        root = change.file.rows(b"authUsers").get(_ROOT)
        change.put(b"auth", b"authEnabled", b"\x01")
        change.put(b"authUsers", _ROOT, _with_root_role(root))
    bbolt_writer.check_branches(path)
    bbolt_writer.append_hash(path)


def _with_root_role(stored: bytes | None) -> bytes:
    """Return the serialized user `root` with its role. etcd needs the roles in sorted order."""
    user = proto.User(name=_ROOT, options=proto.UserAddOptions(no_password=True))
    if stored:
        user = proto.parse(proto.User, stored)
    user.roles[:] = sorted({*user.roles, _ROOT})
    return user.SerializeToString()
