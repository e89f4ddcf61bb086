"""Decides whether a cluster that responds is this application's cluster.

A cluster ID is no proof. etcd derives it, and the IDs of the first members, from its flags. A
member that starts with its original flags and an empty disk therefore bootstraps another cluster
with the same IDs. Two facts expose such a cluster:

- A raft log never loses a committed entry. A cluster with quorum that is behind an entry which is
  known to be committed has another history.
- A member that joins gets a unique ID. Its cluster either lists that ID, or remembers its removal.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import structs

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from cluster.model.generation import Generation
    from cluster.model.unit_record import Unit


class DataIds(NamedTuple):
    """The IDs in a member's data."""

    member_id: int
    cluster_id: int


class Identity(msgspec.Struct, frozen=True):
    """What a unit knows about its cluster without asking any member.

    Attributes:
        cluster_id: its ID, or 0 if that is unknown.
        index: a raft index that it has committed.
        members: the IDs of members that it has, or has removed.
    """

    cluster_id: int = 0
    index: int = 0
    members: tuple[int, ...] = ()

    def with_index(self, index: int) -> Identity:
        """Return the identity of the same cluster, which has also committed this raft index."""
        return structs.replace(self, index=max(self.index, index))


def known_identity(record: Generation, others: Iterable[Unit], own: DataIds | None) -> Identity:
    """Return the identity of the committed generation's cluster.

    Outside a takeover, this unit's member is not part of the result. Its data may be from storage
    that was detached long ago, and etcd does not remember a removal for ever.

    `own` has the IDs in this unit's data. It is None without readable data of that generation.
    """
    running = tuple(u.member_id for u in others if u.member_id and u.disk.token == record.token)
    if record.takeover is None:
        return Identity(own.cluster_id if own else 0, 0, running)
    members = (own.member_id,) if own else running
    return Identity(record.takeover.cluster_id, record.takeover.index, members)


def describe_mismatch(
    known: Identity, cluster_id: int, index: int, unknown_members: Collection[int]
) -> str:
    """Return why a cluster is not the known cluster, or "" if nothing shows that.

    `index` is the responding cluster's raft index, read after `known` and a linearizable read.
    `unknown_members` are the `known.members` that it neither lists nor has removed.
    """
    if known.cluster_id not in (0, cluster_id):
        return f"its cluster ID is {cluster_id:x}, not {known.cluster_id:x}"
    if index < known.index:
        return f"its raft log ends at {index}, but this cluster has reached {known.index}"
    if unknown_members:
        return f"it never had this cluster's member {min(unknown_members):x}"
    return ""
