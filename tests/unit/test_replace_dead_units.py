"""The decisions of the watcher in `contrib/`."""

from __future__ import annotations

import pytest
from jubilant.statustypes import StatusInfo, UnitStatus
from replace_dead_units import Cluster, decide, is_busy, responds

A, B, C = UNITS = ("etcd/0", "etcd/1", "etcd/2")
ONE_DEAD = {A: True, B: True, C: False}


def cluster(members, units=UNITS, lost=(C,), **flags) -> Cluster:
    return Cluster(frozenset(units), frozenset(lost), members, **flags)


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        (cluster(ONE_DEAD), "remove"),
        (cluster(ONE_DEAD, paused=True), "wait"),
        (cluster(ONE_DEAD, busy=True), "wait"),
        (cluster(None), "wait"),
        (cluster(dict.fromkeys(UNITS, True)), "wait"),  # only the Juju agent is lost
        (cluster(ONE_DEAD, lost=()), "wait"),  # only etcd is down
        (cluster({**ONE_DEAD, "etcd/9": False}), "wait"),  # an earlier removal is not finished
        (cluster(ONE_DEAD, (A, B), ()), "wait"),
        (cluster({A: True, B: True}, (A, B), ()), "add"),
        (cluster({A: True, B: True}, (A, B), (), paused=True), "wait"),
        (cluster({A: True}, (A, B), ()), "wait"),  # another unit is still joining
    ],
)
def test_watcher_changes_one_thing_only_when_safe(seen, expected):
    assert decide(seen, sorted(seen.dead), 3)[0] == expected


def test_unit_that_has_not_been_dead_for_long_is_kept():
    assert decide(cluster(ONE_DEAD), [], 3)[0] == "wait"


@pytest.mark.parametrize(
    ("role", "operations", "busy"),
    [
        ("own-cluster", "none", False),
        ("own-cluster", "ca-rotation", False),
        ("own-cluster", "upgrade", True),
        ("takeover", "takeover", True),
    ],
)
def test_dead_member_does_not_hide_an_operation(role, operations, busy):
    assert is_busy({"reason": "degraded", "role": role, "operations": operations}) is busy


def test_unit_without_a_machine_does_not_respond():
    assert responds(UnitStatus(juju_status=StatusInfo("idle"), machine="0"))
    assert not responds(UnitStatus(juju_status=StatusInfo("allocating"), machine="0"))
    assert not responds(UnitStatus())
