"""Makes this unit's local snapshots known to the other units, and reads their lists."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from backup.local.catalog import LocalCatalog
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from hook.context.unit import Node

_KEY = "local-snapshots"  # in a unit's `extras`


def publish_snapshots(node: Node) -> None:
    """Publish this unit's snapshots. The keeper triggers a hook when they change."""
    node.peers.set_extra(_KEY, LocalCatalog(node.unit, node.root.path).to_json())


def build_catalog(node: Node) -> LocalCatalog:
    """Return the snapshots of this unit, and of the other units that are not being removed."""
    others: dict[str, str] = {}
    for unit in node.peers.units():
        if unit.alive and unit.peer_url and unit.name != node.unit:
            with contextlib.suppress(PeerError):  # That unit reports its malformed databag.
                others[unit.name] = node.peers.extras(unit.name).get(_KEY, "")
    return LocalCatalog(node.unit, node.root.path, others)
