"""The table that the status reference is generated from lists every message of the planner."""

from __future__ import annotations

import pytest
import status_reasons

import errors
from cluster import plan as planner
from cluster.model.view import View
from cluster.plan import Plan
from cluster.status import messages
from hook import unit_status
from simulation.membership import check
from support.marks import quick_first
from unit.cluster.status.reason_table import is_listed

pytestmark = pytest.mark.usefixtures("untraced")


def test_every_hook_error_has_a_reason_key():
    assert set(unit_status.ERROR_REASONS.values()) <= status_reasons.REASONS.keys()
    assert list(unit_status.ERROR_REASONS)[-1] is errors.EtcdError, "subclasses must come first"


def test_every_state_has_a_reason_key():
    assert {state.value for state in messages.State} <= status_reasons.REASONS.keys()
    assert all(status_reasons.REASONS[s.value].status == s.status for s in messages.State)
    juju = {"active", "waiting", "maintenance", "blocked"}
    assert {each.status for each in status_reasons.REASONS.values()} <= juju
    blocked = [key for key, each in status_reasons.REASONS.items() if each.status == "blocked"]
    assert all(status_reasons.REASONS[key].operator for key in blocked), (
        "a blocked unit needs a remedy"
    )


@pytest.mark.parametrize("seed", quick_first(range(0, 600, 100)))
def test_table_lists_every_message(seed: int):
    unknown: set[tuple[str, str]] = set()

    def decide(view: View) -> Plan:
        plan = planner.plan(view)
        if not is_listed(plan.state, plan.message):
            unknown.add((plan.state.value, plan.message))
        return plan

    for number in range(seed, seed + 100):
        check.play(number, decide)
    assert not unknown


@pytest.mark.parametrize(
    ("state", "message", "listed"),
    [
        (messages.State.HEALTHY, "Healthy with 3 known peers", True),
        (messages.State.HEALTHY, "All is well", False),
        (
            messages.State.DEGRADED,
            "The cluster has no raft leader; etcd/3 has not joined yet",
            True,
        ),
        (messages.State.DEGRADED, "something else; The cluster has no raft leader", False),
    ],
)
def test_lookup_rejects_unlisted_message(state: messages.State, message: str, listed: bool):
    assert is_listed(state, message) is listed
