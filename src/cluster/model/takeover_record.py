"""The leader's record of a takeover, which is part of the generation record.

In a takeover, the units join a running cluster that this application does not manage, and then
replace its members. Those are the old members. The values in this module are stored.
"""

from __future__ import annotations

import enum

import msgspec


class TakeoverPhase(enum.Enum):
    """The progress of a takeover. The record is dropped after `SWITCHING`."""

    JOINING = "joining"  # the units join, and then serve alongside the old members
    REMOVING = "removing"  # the leader removes the old members; there is no way back
    SWITCHING = "switching"  # no old member is left; the units move to their own peer CA
    CANCELLING = "cancelling"  # the units remove their members
    CANCELLED = "cancelled"  # the units have left, and no longer contact the old cluster

    @property
    def has_old_members(self) -> bool:
        """Whether the units' members, if any, share their cluster with old members."""
        return self in (TakeoverPhase.JOINING, TakeoverPhase.REMOVING, TakeoverPhase.CANCELLING)


class Takeover(msgspec.Struct, frozen=True):
    """A takeover in progress.

    Attributes:
        version: the old members' minor version, such as `3.5`. No unit joins with another,
            because a later one can crash them.
        endpoints: the client URLs of the old members that the leader last saw in the member list.
        index: a raft index that the cluster had committed then, or 0 if an earlier charm revision
            wrote the record. See `cluster.analysis.identity`.
    """

    phase: TakeoverPhase
    cluster_id: int
    version: str
    endpoints: tuple[str, ...]
    index: int = 0
