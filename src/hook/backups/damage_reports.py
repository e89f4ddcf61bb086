"""Tells the leader which backups and segments a unit found damaged while it prepared a restore.

The leader's next choice leaves them out. A unit withdraws its report once a restore has succeeded.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node

_KEY = "damaged-backups"  # in a unit's `extras`
_MAX_NAMES = 50


def add(node: Node, objects: Iterable[str]) -> None:
    """Publish the IDs of damaged backups, and the names of damaged segments."""
    earlier = node.peers.extras(node.unit).get(_KEY, "").split()
    node.peers.set_extra(_KEY, " ".join([*earlier, *sorted(objects)[:_MAX_NAMES]][-_MAX_NAMES:]))


def clear(node: Node) -> None:
    """Withdraw this unit's report."""
    node.peers.set_extra(_KEY, "")


def read(node: Node) -> set[str]:
    """Return what all units have reported."""
    reports = (node.peers.extras(unit.name).get(_KEY, "") for unit in node.peers.units())
    return {name for report in reports for name in report.split()}
