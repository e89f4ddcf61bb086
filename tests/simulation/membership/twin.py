"""A twin: the cluster that an old member bootstraps when it starts again with an empty disk.

etcd derives its IDs from the flags. So the twin has the ID of the real cluster, and its only
member has the ID of the old member. It serves at the same URL, with the same certificates.
"""

from __future__ import annotations

import dataclasses

from cluster.model import upgrade_record
from cluster.model.view import Etcd, Member
from simulation.membership.simulator import Machine
from support.any_record import replace


@dataclasses.dataclass
class Twin:
    """A twin on an old member's machine. `index` is its raft index."""

    host: Machine
    member_id: int
    cluster_id: int
    index: int = 4

    def is_reachable(self, client: Machine) -> bool:
        return client.connected and client.side == self.host.side

    def respond(self, local: Etcd) -> Etcd:
        """Return what a unit sees if it takes the twin for its cluster."""
        urls, version = (self.host.url,), upgrade_record.version_of(self.host.ran)
        member = Member(self.member_id, self.host.name, urls, urls, healthy=True, version=version)
        members = (replace(member, raft_index=self.index),)
        return replace(local, members=members, cluster_id=self.cluster_id, leader=self.member_id)
