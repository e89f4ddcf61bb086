"""Deciding from revisions and hashes which members have diverged."""

from __future__ import annotations

import pytest

from cluster.model.view import Member
from etcd.client import responses
from etcd.client.comparison import compare_revisions
from etcd.faults import consistency


class Members:
    """Members with a revision offset and a hash each, under a steady rate of writes."""

    def __init__(self, offsets, hashes=None, writes: int = 0) -> None:
        self.offsets, self.hashes, self.writes = offsets, hashes, writes
        self.head, self.timeout = 1000, 1.0
        self.hashed: list[int] = []
        self.voters = tuple(Member(n, f"etcd-{n}", (), (str(n),)) for n in range(len(offsets)))

    def read_revisions(self, endpoints, timeout):
        found = {}
        for number in endpoints:
            self.head += self.writes
            if self.offsets[number] is not None:
                found[number] = self.head + self.offsets[number]
        return found

    def hash_copies(self, members, revision, staged):
        """A hash of None stands for damaged pages, and "" for a member that cannot be copied."""
        self.hashed += [member.id for member in members]
        found = {m.id: self.hashes[m.id] for m in members if self.hashes[m.id] != ""}
        return {
            n: value and responses.HashKV(value, 1, revision) for n, value in found.items()
        }, []

    def compare(self):
        endpoints = {member.id: member.client_urls[0] for member in self.voters}
        return compare_revisions(self.read_revisions, self.voters, endpoints, 1.0)


@pytest.mark.parametrize("writes", [0, 3])
@pytest.mark.parametrize(
    ("offsets", "diverged", "disputed"),
    [
        ((0, 0, 0), set(), False),
        ((0, 0, None), set(), False),
        ((0, -60, 0), {1}, False),
        ((60, 0, 0), {0}, False),
        ((0, -60), set(), True),
        ((0, -60, None), set(), True),
        ((0, -60, -120), set(), True),
        ((0, -60, 0, -120, 0), {1, 3}, False),
        ((0, -60, 0, -60, None), set(), True),
    ],
)
def test_revision_mismatch_needs_a_majority_to_identify_diverged_member(
    offsets, diverged, disputed, writes
):
    result = Members(offsets, writes=writes).compare()
    assert (result.diverged, result.disputed) == (diverged, disputed)


def test_single_stale_read_is_no_conflict():
    class Stale(Members):
        rounds = 0

        def read_revisions(self, endpoints, timeout):
            self.rounds += 1
            self.offsets = (0, -60 if self.rounds == 2 else 0, 0)
            return super().read_revisions(endpoints, timeout)

    assert not Stale((0, 0, 0), writes=1).compare().conflicts


@pytest.fixture(autouse=True)
def _copies(monkeypatch):
    monkeypatch.setattr(consistency.copy_hashes, "hash_copies", Members.hash_copies)


@pytest.mark.parametrize(
    ("hashes", "diverged", "disputed", "expected"),
    [
        ((7, 7, 7), set(), False, 7),
        ((8, 7, 7), {0}, False, 7),
        ((7, 8, 7), {1}, False, 7),
        ((None, 7, 7), {0}, False, 7),
        ((8, 7, ""), set(), True, None),
        ((8, "", ""), set(), False, None),
        ((7, None, None), set(), True, None),
        ((None, None, None), set(), False, None),
    ],
)
def test_member_cannot_vouch_for_itself(hashes, diverged, disputed, expected):
    members = Members((0, 0, 0), hashes)
    result = consistency.compare_hashes(members, members.compare(), leader=2, subject=0)
    assert (result.diverged, result.disputed) == (diverged, disputed)
    found = consistency.judge(result, 0).hash
    assert (found and found.hash) == expected


def test_leader_is_not_hashed_if_followers_agree():
    members = Members((0, 0, 0), (7, 7, 7))
    result = consistency.compare_hashes(members, members.compare(), leader=0, subject=2)
    assert result.hash_confirmed(2)
    assert members.hashed == [2, 1]


def test_five_members_need_three_copies_and_every_follower_is_used():
    members = Members((0,) * 5, (7,) * 5)
    for _ in range(50):
        result = consistency.compare_hashes(members, members.compare(), leader=0, subject=2)
        assert len(consistency.judge(result, 2).confirmed) == 3
    assert (len(members.hashed), set(members.hashed)) == (150, {1, 2, 3, 4})
