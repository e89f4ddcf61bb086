"""The rule that says whether a member may be away.

The planner asks it before a restart, an upgrade or a removal. The keeper and the `defrag` command
ask it before a defragmentation. It needs only etcd's member list, because the keeper has no access
to Juju.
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
    HUNG = enum.auto()  # They keep quorum, counting those that serve no reads but follow raft.
    REMOVAL = enum.auto()  # They have a quorum of the smaller cluster.
    DEFRAG = enum.auto()  # They keep quorum and are all caught up, because this work can wait.


def may_be_away(members: Sequence[Member], member: Member, kind: Absence) -> bool:
    """Return whether the cluster can spare a member now.

    No voter may leave during a defragmentation, even if quorum would remain. A change of members
    or of the leader can stall the busy member's raft loop until it needs the whole database again.

    The restart of a hung member waits for less, because that member already fails its clients. If
    two of three members were hung, each would otherwise wait for the other forever.
    """
    if member.learner:
        return kind is not Absence.DEFRAG
    others = [each for each in members if not each.learner and each.id != member.id]
    voters = len(others) + 1
    if kind is Absence.HUNG:
        return sum(_follows_raft(members, each) for each in others) >= quorum(voters)
    if any(each.defragmenting for each in members):
        return False
    able = sum(is_caught_up(members, each) for each in others)
    if kind is Absence.REMOVAL:
        return able >= quorum(voters - 1)
    if kind is Absence.RESTART and voters < REDUNDANT:
        return able == len(others)
    if kind is Absence.DEFRAG and any(each.id != member.id for each in list_unready(members)):
        return False
    return able >= quorum(voters)


def list_unready(members: Sequence[Member], *, suspect: bool = False) -> list[Member]:
    """Return the members that hold up the defragmentation of any member.

    This is the whole rule for a member that is defragmented without a restart. It keeps voting, so
    even a single member may do that. But its clients move to the others, which must be current and
    have the right data. `suspect` means that some member has wrong data, and it is unknown which.
    """
    return [each for each in members if suspect or not is_caught_up(members, each)]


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
    return counts_for_quorum(member) and measure_lag(members, member) <= CATCH_UP


def measure_lag(members: Sequence[Member], member: Member) -> int:
    """Return by how many raft entries the member is behind the most advanced member."""
    return max(each.raft_index for each in members) - member.raft_index


def _follows_raft(members: Sequence[Member], member: Member) -> bool:
    """Return whether the member acknowledges raft entries, even if it serves no reads."""
    in_raft = counts_for_quorum(member) or member.stalled
    return in_raft and measure_lag(members, member) <= CATCH_UP
