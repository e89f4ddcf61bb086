"""Find members whose data differs from that of the others, by comparing hashes.

Members that hold the same data return the same HashKV for a revision, even while clients write.
Unlike `comparison.compare_revisions`, which costs one read per member, this also finds damaged
values. But each member has to read its whole database, and applies no writes meanwhile.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from cluster.model.view import Member
from etcd.client import responses
from etcd.client.api import Client
from etcd.client.comparison import Comparison, HashKV, Pair

if TYPE_CHECKING:
    from collections.abc import Iterator


_HASH_TIMEOUT = 60.0  # seconds, in addition to the time to read the database


class DivergedError(errors.EtcdError):
    """Members hold different data, and no member can be trusted as a source."""


def compare_hashes(
    client: Client, base: Comparison, leader: int, subject: int | None = None
) -> Comparison:
    """Compare the members' hashes, and return a copy of `base` with the results added.

    A difference counts only if a second pass shows it too, because a hash can depend on how far a
    running compaction has got.

    `base` is the comparison of revisions, with the members' versions and sizes. `leader` and
    `subject` are member IDs. The raft leader is hashed last. Hashing stops as soon as a majority
    agrees with `subject`. With None, all members are hashed.
    """
    first = _hash_members(client, base, leader, subject)
    conflicts = _hash_conflicts(first)
    if not conflicts:
        return first
    second = _hash_members(client, base, leader, subject)
    confirmed = conflicts & _hash_conflicts(second)
    return dataclasses.replace(second, conflicts=base.conflicts | confirmed)


def _hash_members(
    client: Client, base: Comparison, leader: int, subject: int | None
) -> Comparison:
    members = [m for m in base.voters if m.id in base.revisions and m.id not in base.diverged]
    members.sort(key=lambda m: (m.id != subject, m.id == leader))
    revision = min((base.revisions[m.id] for m in members), default=0)
    result = base
    for member, found in _hash_one_by_one(client, members, revision):
        result = dataclasses.replace(result, hashes={**result.hashes, member.id: found})
        if subject is not None and result.hash_confirmed(subject):
            break
    return result


def _hash_conflicts(comparison: Comparison) -> frozenset[Pair]:
    """Return the pairs of members whose hashes are comparable but differ.

    Two hashes are comparable if the members have the same compact revision and the same etcd
    version. The version matters because patch releases have changed which deleted keys a hash
    covers.
    """
    versions = {member.id: member.version for member in comparison.voters}
    return frozenset(
        Pair((one, other))
        for (one, a), (other, b) in itertools.combinations(comparison.hashes.items(), 2)
        if versions[one] == versions[other] and _contradict(a, b)
    )


def _contradict(a: HashKV, b: HashKV) -> bool:
    return a.compact_revision == b.compact_revision and a.hash != b.hash


def _hash_one_by_one(
    client: Client, members: list[Member], revision: int
) -> Iterator[tuple[Member, HashKV]]:
    """Yield each member with the hash of its keys at `revision`, asking one member at a time.

    A member is skipped if the request fails, for example because it has compacted that revision.
    """
    for member in members:
        with contextlib.suppress(errors.EtcdError):
            timeout = hash_timeout(member.size)
            yield member, client.hash_kv(member.client_urls[0], revision, timeout)


def hash_timeout(size: int) -> float:
    """Return the seconds that a member on a slow disk may need to hash `size` bytes."""
    return _HASH_TIMEOUT + size / queries.DISK_READ_RATE


def majority_hash(
    client: Client, membership: responses.Membership, local: str, revision: int
) -> HashKV | None:
    """Return the hash that a backup at `revision` must have, or None if no member can provide it.

    Members are hashed until a majority agrees, so that a diverged member cannot vouch for its own
    backup. If the hashes differ and there is no majority, return a hash that differs from the
    local member's, so that a backup of the local member fails verification.

    `membership` comes from `Client.observe`. Only members with the etcd version of this unit's
    endpoint, `local`, are hashed, because the backup is opened with that version.

    Raises:
        errors.EtcdError: this unit's member does not respond.
    """
    here = client.status(local)
    voters = [m for m in membership.members if not m.learner]
    usable = [m for m in voters if m.healthy and not m.diverged and m.version == here.version]
    usable.sort(key=lambda m: (m.id != here.member_id, m.id == membership.leader))
    hashes: list[HashKV] = []
    for _, found in _hash_one_by_one(client, usable, revision):
        hashes.append(found)
        if hashes.count(found) >= queries.quorum(len(voters)):
            return found
    return next((h for h in hashes if _contradict(h, hashes[0])), hashes[0] if hashes else None)
