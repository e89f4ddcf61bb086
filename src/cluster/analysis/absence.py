"""The rule that says whether a member may be away.

The planner asks it before a restart, an upgrade or a removal, and the keeper before a
defragmentation. It needs only etcd's member list, because the keeper has no access to Juju.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Member

CATCH_UP = 5000
"""A member this many raft entries behind gets the whole database (`SnapshotCatchUpEntries`)."""
REDUNDANT = 3
"""The fewest voters that keep quorum without one of them."""


class Absence(enum.Enum):
    """The kinds of absence, by what they need from the other members."""

    STOP = enum.auto()  # They keep quorum.
    RESTART = enum.auto()  # The same, but one or two voters may pause, as they have no other way.
    REMOVAL = enum.auto()  # They have a quorum of the smaller cluster.
    DEFRAG = enum.auto()  # They keep quorum and are all caught up, because this work can wait.


def may_be_away(members: Sequence[Member], member: Member, kind: Absence) -> bool:
    """Return whether the cluster can spare a member now.

    No voter may leave during a defragmentation, even if quorum would remain. A change of members
    or of the leader can stall the busy member's raft loop until it needs the whole database again.
    """
    if member.learner:
        return kind is not Absence.DEFRAG
    if any(each.defragmenting for each in members):
        return False
    others = [each for each in members if not each.learner and each.id != member.id]
    able = sum(is_caught_up(members, each) for each in others)
    voters = len(others) + 1
    if kind is Absence.REMOVAL:
        return able >= quorum(voters - 1)
    if kind is Absence.RESTART and voters < REDUNDANT:
        return able == len(others)
    return able >= quorum(voters) and (kind is not Absence.DEFRAG or able == len(members) - 1)


def quorum(voters: int) -> int:
    """Return the size of a quorum of this many voters."""
    return voters // 2 + 1


def counts_for_quorum(member: Member) -> bool:
    """Return whether the member is a healthy voter with good data."""
    return member.healthy and not (member.corrupt or member.diverged or member.learner)


def is_caught_up(members: Sequence[Member], member: Member) -> bool:
    """Return whether the member counts towards quorum and its raft log is current.

    A member that is still receiving the database acknowledges no writes.
    """
    newest = max(each.raft_index for each in members)
    return counts_for_quorum(member) and newest - member.raft_index <= CATCH_UP
