"""Serves the snapshot file of a restore to the other units, for as long as they need it."""

from __future__ import annotations

import pathlib
import urllib.parse
from typing import TYPE_CHECKING

import errors
import progress
from backup.local.store import LocalStore
from backup.restore import peer_transfer
from cluster.model.generation import (
    Generation,
    SharedFile,
    UnitSnapshot,
)
from cluster.model.mode import Operation
from cluster.rules import restore
from machine import waiting

if TYPE_CHECKING:
    from hook.context.unit import Node

_SHARE_WAIT = 180.0  # seconds for another unit to see a proposal, and serve its local snapshot


def choose_share_url(node: Node, owner: str) -> str:
    """Return the URL at which the unit `owner` will serve a file, or "" if it is the only unit.

    For another unit, the port may turn out to be in use. That cancels the restore.
    """
    units = {unit.name: unit for unit in node.peers.units() if unit.alive}
    if units.keys() <= {owner}:
        return ""
    host = node.addresses.peer
    if owner != node.unit:
        host = urllib.parse.urlsplit(units[owner].peer_url or "").hostname or ""
    return peer_transfer.build_url(host, peer_transfer.free_port(node.addresses.peer_bind))


def _share(node: Node, path: pathlib.Path, port: int) -> peer_transfer.Share:
    at = node.addresses
    return peer_transfer.Share(path, at.peer, at.peer_bind, port, *node.peer_tls_paths())


def start_share(node: Node, proposal: Generation, unpacked: pathlib.Path | None = None) -> None:
    """Serve this unit's file to the other units over mutual TLS, until `stop_share_if_unused`.

    Call this only after every check that can reject the proposal, because it replaces any file
    that is being served.

    If the proposal's file is packed, `unpacked` is its database, which is served instead.
    Unpacking it again would give other bytes if a write-ahead log was applied.

    Raises:
        RemoteError: the server cannot start.
    """
    if shared := _file_shared_by(node, proposal):
        port = urllib.parse.urlsplit(shared.url).port or 0
        seconds = restore.prepare_timeout(proposal, node.settings.policy)
        _share(node, unpacked or pathlib.Path(shared.path), port).start(seconds)


def stop_share_if_unused(node: Node) -> None:
    """Stop serving the file once no pending restore needs it."""
    records = (node.peers.proposal(), node.peers.generation())
    shared = any(each and not each.confirmed and _file_shared_by(node, each) for each in records)
    if not (shared and node.mode.has(Operation.RESTORE)):
        peer_transfer.Share.stop()


def _file_shared_by(node: Node, record: Generation) -> SharedFile | None:
    """Return the snapshot file that this unit serves for the restore in `record`, or None."""
    detail = record.detail
    if isinstance(detail, SharedFile) and detail.url and detail.unit == node.unit:
        return detail
    return None


def await_snapshot(node: Node, proposal: Generation, detail: UnitSnapshot) -> None:
    """Serve a proposal's local snapshot if it is on this unit, or else wait until it is served.

    Raises:
        errors.EtcdError: the snapshot is gone, or its unit does not serve it in time.
        RemoteError: the server cannot start.
    """
    if detail.unit == node.unit:
        if not any(str(each.path) == detail.path for each in LocalStore(node.root.path).read()):
            raise errors.DataError(
                f"the snapshot {detail.id} has been deleted. Choose another from list-backups"
            )
        if detail.url and not peer_transfer.is_served(detail.url):
            start_share(node, proposal)
        return
    with progress.phase(f"Waiting for the snapshot of {detail.unit}"):
        if not waiting.wait_until(lambda: peer_transfer.is_served(detail.url), _SHARE_WAIT, 0.5):
            raise errors.UnreachableError(
                f"{detail.unit} did not serve the snapshot {detail.id}. Check that list-backups "
                f"on that unit shows it. {peer_transfer.OPEN_PORTS}, and try again"
            )
