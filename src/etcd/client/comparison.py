"""Compare the members' revisions, and decide from a comparison which members are wrong.

`Comparison` is the only majority vote on the members' data, whether by revisions or by hashes.
"""

from __future__ import annotations

import collections
import itertools
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec
from msgspec import structs

from cluster.analysis import queries, wording
from cluster.model.view import Member

_EXTRA_ROUNDS = 3  # further rounds of reads after a round that showed a conflict

Pair = frozenset[int]
"""Two member IDs."""


class HashKV(NamedTuple):
    """The hash of a member's keys up to `revision`.

    Two hashes are comparable only if they have the same `compact_revision`.
    """

    hash: int
    compact_revision: int
    revision: int


class Comparison(msgspec.Struct, frozen=True):
    """The result of comparing the voters.

    Attributes:
        voters: all voters, including those that did not respond.
        revisions: the last revision returned by each member that served a read, by member ID.
        conflicts: pairs of member IDs whose data is known to differ.
        hashes: the hashes that were obtained, by member ID.
        problems: why other hashes could not be obtained.
    """

    voters: tuple[Member, ...]
    revisions: Mapping[int, int]
    conflicts: frozenset[Pair] = frozenset()
    hashes: Mapping[int, HashKV] = msgspec.field(default_factory=dict[int, HashKV])
    problems: tuple[str, ...] = ()

    @property
    def quorum(self) -> int:
        """The number of voters that form a majority."""
        return queries.quorum(len(self.voters))

    @property
    def diverged(self) -> frozenset[int]:
        """IDs of the members that differ from a majority whose members agree with each other."""
        return frozenset(m.id for m in self.voters if self._is_outvoted(m.id))

    @property
    def disputed(self) -> bool:
        """Whether members differ and no majority shows which of them is wrong."""
        return bool(self.conflicts) and not self.diverged

    def _is_outvoted(self, member_id: int) -> bool:
        opponents = [m.id for m in self.voters if Pair((m.id, member_id)) in self.conflicts]
        return any(
            not any(Pair(pair) in self.conflicts for pair in itertools.combinations(group, 2))
            for group in itertools.combinations(opponents, self.quorum)
        )

    def with_hashes(self, found: Mapping[int, HashKV | None]) -> Comparison:
        """Return a copy with these hashes, by member ID, and with the conflicts that they show.

        None stands for a database that is too damaged to be hashed.
        """
        conflicts = {
            Pair((one, other))
            for one, other in itertools.combinations(found, 2)
            # Two damaged databases do not agree, so they cannot outvote an intact database.
            if found[one] != found[other] or (found[one] is None and any(found.values()))
        }
        hashes = {member_id: hashed for member_id, hashed in found.items() if hashed}
        return structs.replace(self, hashes=hashes, conflicts=self.conflicts | conflicts)

    def hash_confirmed(self, member_id: int) -> bool:
        """Return whether a majority of the voters has the same hash as this member."""
        expected = self.hashes.get(member_id)
        return expected is not None and list(self.hashes.values()).count(expected) >= self.quorum

    def describe(self) -> str:
        """Return a message that gives each voter's hash, or its revision if it has no hash."""
        parts: list[str] = []
        for member in self.voters:
            name = wording.member_label(member)
            if found := self.hashes.get(member.id):
                parts.append(f"{name} has hash {found.hash:08x} at revision {found.revision}")
            elif member.id in self.revisions:
                parts.append(f"{name} is at revision {self.revisions[member.id]}")
            else:
                parts.append(f"{name} did not respond")
        return ", ".join(parts)


def compare_revisions(
    read_revisions: Callable[[Mapping[int, str], float], dict[int, int]],
    voters: tuple[Member, ...],
    endpoints: Mapping[int, str],
    timeout: float,
) -> Comparison:
    """Read from the voters in rounds, and record where a revision goes backwards.

    Every member applies the same raft log, so a linearizable read on any member returns a revision
    at least as high as that of every read that completed earlier. A member that returns a lower
    revision has reached the same raft index with different data. This holds while clients write.

    `read_revisions` is that of `Client`. `endpoints` has the URL of each voter to read from, by
    member ID. `timeout` is in seconds for each round.
    """
    revisions = read_revisions(endpoints, timeout)
    if len(set(revisions.values())) < 2:
        return Comparison(voters, revisions)
    seen: collections.Counter[Pair] = collections.Counter()
    for _ in range(1 + _EXTRA_ROUNDS):
        earlier = revisions
        revisions = read_revisions({id_: endpoints[id_] for id_ in earlier}, timeout)
        seen.update(
            {
                Pair((one, other))
                for one, other in itertools.permutations(revisions, 2)
                if revisions[one] < earlier[other]
            }
        )
        if not seen:
            break
    # Count a conflict only if it appeared in more than one round, because some etcd releases can
    # serve one stale read after their process was paused.
    return Comparison(voters, revisions, frozenset(pair for pair in seen if seen[pair] > 1))
