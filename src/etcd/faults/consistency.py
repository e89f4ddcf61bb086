"""Find members whose data differs from that of the others, by comparing hashes.

Members that hold the same data have the same hash at a revision, even while clients write. Unlike
`comparison.compare_revisions`, which costs one read per member, this also finds damaged values.
But each member has to send a copy of its whole database (`copy_hashes`).
"""

from __future__ import annotations

import math
import random
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from cluster.model.unit_record import Fault
from etcd.client.comparison import Comparison, HashKV
from etcd.faults import copy_hashes
from etcd.faults.copy_hashes import Staged

if TYPE_CHECKING:
    from cluster.model.view import Member
    from etcd.client.api import Client

NO_SPACE = "members are not compared during a NOSPACE alarm"


class DivergedError(errors.EtcdError):
    """Members hold different data, and no member can be trusted as a source."""


class MemberVerdict(msgspec.Struct, frozen=True):
    """The result of comparing one member with a majority.

    Attributes:
        fault: `Fault.NONE` if a majority has the member's hash. None if there is no conclusion.
        hash: the hash that a backup must have, or None if no majority agrees. It is the
            majority's, so that a diverged member cannot vouch for its own backup.
        confirmed: the IDs of the members of that majority.
        differing: the IDs of the other members whose data differs from that of some member.
        problem: why there is no conclusion, or "".
    """

    fault: Fault | None = None
    hash: HashKV | None = None
    confirmed: tuple[int, ...] = ()
    differing: tuple[int, ...] = ()
    problem: str = ""


def check_member(
    client: Client,
    url: str,
    revision: int = 0,
    staged: Staged | None = None,
    *,
    with_all: bool = False,
) -> MemberVerdict:
    """Compare the member at `url` with a majority. Failed requests are reported in the result.

    `with_all` compares it with every voter. For the other arguments, see `compare_hashes`.
    """
    try:
        here = client.status(url)
        if any("NOSPACE" in error for error in here.errors):  # Snapshots would delay the recovery.
            return MemberVerdict(problem=NO_SPACE)
        if revision and not client.has_revision(revision):
            return MemberVerdict(problem=f"the cluster has compacted revision {revision}")
        # This includes a linearizable read on each member, so each has applied all of `staged`.
        membership = client.observe(here)
        base = membership.comparison
        subject = here.member_id
        if base is None or len(base.revisions) < base.quorum:
            return MemberVerdict(problem="too few members respond")
        if staged and (subject not in base.revisions or subject in base.diverged):
            return MemberVerdict(problem=f"{url} is not a healthy voter")
        first = None if with_all else subject
        result = compare_hashes(client, base, membership.leader, first, revision, staged)
    except errors.EtcdError as error:
        return MemberVerdict(problem=str(error))
    return judge(result, subject)


def hash_witnesses(
    client: Client, source: int, revision: int, *, unlimited: bool = False
) -> HashKV | None:
    """Return the hash of enough voters to make a majority together with the voter `source`.

    If the caller's snapshot of `source` has this hash, a majority agrees with it. Otherwise either
    side may be wrong. Return None if those voters differ or cannot be hashed. With `unlimited`,
    they are read at full speed.

    Raises:
        errors.EtcdError: the cluster does not respond.
    """
    membership = client.observe()
    base = membership.comparison
    if base is None or membership.alarms or not client.has_revision(revision):
        return None
    others = [m for m in _order_voters(base, membership.leader, revision) if m.id != source]
    needed = base.quorum - 1
    if all(m.id != source for m in base.voters) or source in base.diverged or len(others) < needed:
        return None
    rate = math.inf if unlimited else 0.0
    found, _ = copy_hashes.hash_copies(client, others[:needed], revision, rate=rate)
    agreed = set(found.values())
    return agreed.pop() if len(found) == needed and len(agreed) == 1 else None


def _order_voters(base: Comparison, leader: int, revision: int) -> list[Member]:
    """Return the voters that can be hashed at a revision, at random but with the leader last."""
    members = [m for m in base.voters if m.id in base.revisions and m.id not in base.diverged]
    members = [m for m in members if base.revisions[m.id] >= revision]
    random.shuffle(members)
    return sorted(members, key=lambda m: m.id == leader)


def judge(result: Comparison, subject: int) -> MemberVerdict:
    """Return what a comparison says about the member with the ID `subject`."""
    hashes = result.hashes
    confirmed = tuple(sorted(filter(result.hash_confirmed, hashes)))
    differing = tuple(sorted({id_ for pair in result.conflicts for id_ in pair} - {*confirmed}))
    expected = next((hashes[id_] for id_ in confirmed), None)
    if subject in result.diverged:
        return MemberVerdict(Fault.DIVERGED, expected, confirmed, differing)
    if subject in confirmed:
        return MemberVerdict(Fault.NONE, expected, confirmed, differing)
    if result.disputed:
        return MemberVerdict(Fault.DISPUTED, expected, confirmed, differing)
    problem = next(iter(result.problems), "too few members could be hashed")
    return MemberVerdict(None, expected, confirmed, differing, problem)


def compare_hashes(
    client: Client,
    base: Comparison,
    leader: int,
    subject: int | None = None,
    revision: int = 0,
    staged: Staged | None = None,
) -> Comparison:
    """Compare the members' hashes, and return a copy of `base` with the results added.

    Args:
        client: a client of the cluster.
        base: the comparison of revisions.
        leader: the raft leader's member ID. Followers are preferred, and are chosen at random.
        subject: the ID of the member to check. At first, only a majority that includes it is
            hashed. All members are hashed if that majority does not agree, or if this is None.
        revision: the revision to hash, or 0 for the newest that all members have.
        staged: a snapshot of `subject`, which is hashed at its own revision. It must have begun
            before `base` was read.
    """
    members = sorted(_order_voters(base, leader, revision), key=lambda m: m.id != subject)
    if subject is not None and len(members) > base.quorum:
        result = _hash_members(client, base, members[: base.quorum], revision, staged)
        fixed = staged.read_revision() if staged else revision
        if result.hash_confirmed(subject) or (fixed and not client.has_revision(fixed)):
            return result
        again = _hash_members(client, base, members, revision, staged)
        # If fewer members could be hashed this time, keep any difference that was found.
        return again if len(again.hashes) >= len(result.hashes) else result
    return _hash_members(client, base, members, revision, staged)


def _hash_members(
    client: Client, base: Comparison, members: list[Member], revision: int, staged: Staged | None
) -> Comparison:
    if not (revision or staged):
        urls = {m.id: m.client_urls[0] for m in members}
        current = client.read_revisions(urls, client.timeout)
        members = [m for m in members if m.id in current]
        revision = min(current.values(), default=0)
    found, problems = copy_hashes.hash_copies(client, members, revision, staged)
    return structs.replace(base.with_hashes(found), problems=tuple(problems))
