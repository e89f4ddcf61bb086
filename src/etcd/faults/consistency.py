"""Find members whose data differs from that of the others, by comparing hashes.

Members that hold the same data have the same hash at a revision, even while clients write. Unlike
`comparison.compare_revisions`, which costs one read per member, this also finds damaged values.
But each member has to send a copy of its whole database (`copy_hashes`).
"""

from __future__ import annotations

import dataclasses
import itertools
from typing import TYPE_CHECKING

import errors
from etcd.client.comparison import Comparison, HashKV, Pair
from etcd.faults import copy_hashes

if TYPE_CHECKING:
    from cluster.model.view import Member
    from etcd.client import responses
    from etcd.client.api import Client


class DivergedError(errors.EtcdError):
    """Members hold different data, and no member can be trusted as a source."""


def compare_hashes(
    client: Client, base: Comparison, leader: int, subject: int | None = None, revision: int = 0
) -> Comparison:
    """Compare the members' hashes, and return a copy of `base` with the results added.

    Args:
        client: a client of the cluster.
        base: the comparison of revisions.
        leader: the raft leader's member ID. Followers are preferred.
        subject: the ID of the member to check. At first, only a majority that includes it is
            hashed. All members are hashed if that majority does not agree, or if this is None.
        revision: the revision to hash, or 0 for the newest that all members have.
    """
    members = [m for m in base.voters if m.id in base.revisions and m.id not in base.diverged]
    members = [m for m in members if base.revisions[m.id] >= revision]
    members.sort(key=lambda m: (m.id != subject, m.id == leader))
    if subject is not None and len(members) > base.quorum:
        result = _hash_members(client, base, members[: base.quorum], revision)
        if result.hash_confirmed(subject):
            return result
        again = _hash_members(client, base, members, revision)
        # A compaction may have passed `revision` meanwhile. Keep any difference that was found.
        return again if len(again.hashes) >= len(result.hashes) else result
    return _hash_members(client, base, members, revision)


def _hash_members(
    client: Client, base: Comparison, members: list[Member], revision: int
) -> Comparison:
    if not revision:
        urls = {m.id: m.client_urls[0] for m in members}
        current = client.read_revisions(urls, client.timeout)
        members = [m for m in members if m.id in current]
        revision = min(current.values(), default=0)
    found = copy_hashes.hash_copies(client, members, revision)
    conflicts = {
        Pair((one, other))
        for one, other in itertools.combinations(found, 2)
        # Two damaged databases do not agree, so they cannot outvote an intact database.
        if found[one] != found[other] or (found[one] is None and any(found.values()))
    }
    hashes = {member_id: hashed for member_id, hashed in found.items() if hashed}
    return dataclasses.replace(base, hashes=hashes, conflicts=base.conflicts | conflicts)


def majority_hash(
    client: Client, membership: responses.Membership, local: str, revision: int
) -> HashKV | None:
    """Return the hash that a backup at `revision` must have, or None if that is not known.

    A majority must agree, so that a diverged member cannot vouch for its own backup. If the hashes
    differ and there is no majority, return a hash that differs from the local member's, so that a
    backup of the local member fails verification.

    `membership` comes from `Client.observe`. `local` is the endpoint of this unit's member.

    Raises:
        errors.EtcdError: this unit's member does not respond.
    """
    here = client.status(local).member_id
    if membership.comparison is None:
        return None
    result = compare_hashes(client, membership.comparison, membership.leader, here, revision)
    confirmed = [h for member_id, h in result.hashes.items() if result.hash_confirmed(member_id)]
    others = [h for h in result.hashes.values() if h != result.hashes.get(here, h)]
    return next(iter(confirmed or others), None)
