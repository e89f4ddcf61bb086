"""The rule that says whether a member may be away, case by case."""

from __future__ import annotations

import pytest

from cluster.analysis import absence
from cluster.analysis.absence import Absence
from cluster.model.view import Member

NEWEST = 2 * absence.CATCH_UP
STATES = {
    "well": {},
    "dead": {"healthy": False, "raft_index": 0},
    "behind": {"raft_index": 1},
    "diverged": {"diverged": True},
    "learner": {"learner": True},
    "stalled": {"healthy": False, "stalled": True},
    "stalled-behind": {"healthy": False, "stalled": True, "raft_index": 1},
    "hidden": {"healthy": False, "defragmenting": True, "raft_index": 0},
}


def build_members(states: str) -> list[Member]:
    usual = {"healthy": True, "raft_index": NEWEST}
    return [
        Member(number, f"etcd-{number}", (), **(usual | STATES[state]))
        for number, state in enumerate(states.split())
    ]


@pytest.mark.parametrize(
    ("states", "allowed"),
    [
        ("well", "RESTART"),
        ("well well", "RESTART REMOVAL"),
        ("well dead", ""),
        ("well well well", "STOP RESTART HUNG REMOVAL DEFRAG"),
        ("well well dead", ""),
        ("well well behind", ""),
        ("well well diverged", ""),
        ("well well well learner", "STOP RESTART HUNG REMOVAL"),
        ("well well well well dead", "STOP RESTART HUNG REMOVAL"),
        ("stalled well stalled", "HUNG"),
        ("stalled well stalled-behind", ""),
        ("stalled well hidden", ""),
        ("stalled well well well hidden", "HUNG"),
    ],
)
def test_first_member_may_be_away(states: str, allowed: str):
    members = build_members(states)
    found = {kind.name for kind in Absence if absence.may_be_away(members, members[0], kind)}
    assert found == set(allowed.split())


@pytest.mark.parametrize("state", sorted(STATES.keys() - {"well"}))
def test_any_unwell_member_holds_up_a_defragmentation(state: str):
    members = build_members(f"well well {state}")
    assert absence.list_unready(members) == [members[2]]


@pytest.mark.parametrize("states", ["well", "well well", "well well well"])
def test_healthy_members_are_ready_unless_their_data_is_suspect(states: str):
    members = build_members(states)
    assert absence.list_unready(members) == []
    assert absence.list_unready(members, suspect=True) == members
