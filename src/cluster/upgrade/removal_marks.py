"""Finds the live members that a database marks as removed, which etcd 3.6 would shut out.

An upgrade from 3.4 can leave such a mark; see `etcd.release.stored_members`. etcd 3.5 ignores the
mark, and no request deletes it. So before the dry run for 3.6, each marked member leaves the
cluster and joins again under a new ID. The mark is then true, whichever databases hold it.

This must not be done later in the upgrade. A member on 3.6 ignores the removal of a marked member,
so its member list would differ from the others'.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.model import versions

if TYPE_CHECKING:
    from cluster.model.view import Member, View

OBEYED_SINCE = (3, 6)
"""The first minor version that takes its members from the database."""


def marked_members(view: View, release: str) -> list[Member]:
    """Return the members that must be replaced before any unit runs `release`."""
    if versions.minor_of(release) < OBEYED_SINCE:
        return []
    marked = {member_id for unit in view.units for member_id in unit.marked_removed}
    return [member for member in view.etcd.members or () if member.id in marked]
