"""Decides whether authentication is on after a restore, and who then manages the users."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup.pitr import auth_history
from etcd.changelog import auth
from etcd.storage import bbolt
from hook.access import record
from hook.backups.manager import AUTH_KEY

if TYPE_CHECKING:
    from cluster.model.generation import Snapshot
    from hook.context.unit import Node


def has_authentication(detail: Snapshot) -> bool:
    """Return whether a restore of `detail` leaves authentication on."""
    return auth_history.AUTHENTICATION in detail.extra_state.split(",")


def extra_state_after(node: Node, detail: Snapshot) -> str:
    """Return the `extra_state` with which `detail` must be restored.

    Authentication that is on stays on, whoever enabled it, unless the option is false. Each unit
    enables it in the data before etcd starts, so no client can reach all keys in between.
    """
    option = node.settings.authentication
    if option is False:
        words = detail.extra_state.split(",")
        return ",".join(word for word in words if word != auth_history.AUTHENTICATION)
    if not has_authentication(detail) and (option or _is_on(node)):
        return auth_history.with_authentication(detail.extra_state)
    return detail.extra_state


def manage_users_if_turned_on(node: Node, detail: Snapshot) -> None:
    """On the leader, have the charm manage the users if restoring `detail` enables authentication.

    The restored data has no users for this application's certificates, which would be locked out.
    """
    if node.settings.authentication is None and has_authentication(detail) and not _is_on(node):
        stored = record.read_record(node.peers)
        record.write_record(node.peers, structs.replace(stored, managed_since=time.time()))


def _is_on(node: Node) -> bool:
    """Return whether the current cluster has authentication on.

    If etcd does not respond, the peer relation and this unit's database are consulted. Either may
    be out of date, so it is enough that one of them says so.
    """
    if record.read_record(node.peers).managed_since:
        return True
    if node.peers.generation() is None:
        return False
    with contextlib.suppress(errors.EtcdError), node.client() as client:
        return client.auth_enabled()
    if node.peers.state().get(AUTH_KEY):
        return True
    database = node.root.etcd_dir / "member" / "snap" / "db"
    with contextlib.suppress(OSError, ValueError), bbolt.File(database) as file:
        return auth.read_state(file).enabled
    return False
