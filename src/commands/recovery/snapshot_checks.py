"""Checks a local snapshot before `restore` proposes it."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from backup import create
from backup.restore import fetch, firewall
from cluster.access.model import CHARM_PREFIX
from commands.framework.action_base import ActionError
from etcd.changelog import events, replay
from etcd.storage import bbolt
from values import juju_run

if TYPE_CHECKING:
    import pathlib

    from cluster.model.generation import UnitSnapshot
    from hook.context.unit import Node

_EMPTY = "WARNING: the snapshot holds no keys, so this restore empties the cluster"


def check_snapshot(node: Node, detail: UnitSnapshot, *, explicit: bool) -> list[str]:
    """Return warnings about restoring a local snapshot.

    `explicit` is False if the charm chose the snapshot, as for `latest`.

    Raises:
        errors.Error: the snapshot is damaged, or its unit is down. Or the charm chose it, and it
            would empty a cluster that may have keys.
    """
    if detail.unit != node.unit:
        _check_unit_is_up(node, detail)
        return [_EMPTY] if detail.revision <= 1 else []
    with create.work_directory(node.root.path / "backup") as folder:
        if _has_client_keys(fetch.fetch(detail, folder).path):
            return []
    if not explicit and _may_have_keys(node):
        raise ActionError(
            f"The snapshot {detail.id} holds no keys, so restoring it would empty the cluster. "
            f"Nothing was changed. Run {juju_run.quoted(node.application, 'list-backups')}, and "
            "give the ID of the snapshot that you want as backup-id"
        )
    return [_EMPTY]


def _check_unit_is_up(node: Node, detail: UnitSnapshot) -> None:
    url = next(unit.peer_url for unit in node.peers.units() if unit.name == detail.unit)
    if not firewall.is_machine_up(url or ""):
        raise ActionError(
            f"The snapshot {detail.id} is on {detail.unit}, whose machine cannot be reached. "
            "Nothing was changed. Start that machine, or choose another unit's snapshot from "
            "list-backups"
        )


def _may_have_keys(node: Node) -> bool:
    """Return False only if the cluster responds, and has no keys except the charm's."""
    with contextlib.suppress(errors.EtcdError), node.client() as client:
        return client.count() > client.count(prefix=CHARM_PREFIX)
    return True


def _has_client_keys(path: pathlib.Path) -> bool:
    """Return whether a snapshot has any key that is neither deleted nor the charm's."""
    try:
        with bbolt.File(path) as file:
            rows = file.bucket(b"key")
            # Rows are named by their revision. The name of a deletion has a suffix.
            deleted_at = {
                events.key_of(row): name
                for name, row in file.items(rows)
                if len(name) > replay.ROW_KEY.size
            }
            return any(
                name > deleted_at.get(key := events.key_of(row), b"")
                and not key.startswith(CHARM_PREFIX.encode())
                for name, row in file.items(rows)
            )
    except ValueError as error:
        raise errors.SnapshotError(
            f"The snapshot is damaged: {error}. Nothing was changed"
        ) from error
