"""A typical status for each state: the commands that it suggests, and its length."""

from __future__ import annotations

import dataclasses
import re
import statistics

import pytest

from cluster.model.generation import Rollback, Source
from cluster.model.upgrade_record import Phase
from cluster.model.view import Alarm, Disk, DiskFacts, Failure, Fault, Fenced, Service, View
from cluster.status import messages
from cluster.status.messages import State
from unit.cluster.test_plan import (
    STOPPED,
    changed,
    emptied,
    etcd,
    fresh,
    member,
    record,
    silent,
    unit,
    view,
)
from unit.cluster.upgrade.test_rollout import cluster, in_phase

RUN = "juju run etcd/leader"
RESTORE = f"{RUN} restore backup-id=latest"
TIMED_OUT = {"timers": (("silent:1", 0.0),)}
ATTACHED = fresh(disk=Disk(token="old", facts=DiskFacts(1, 5, 5)))
ONE_DOWN = etcd(0, 0, 1, member(2, healthy=False))
NEXT = record(0, 1, 2, number=2, token="two", confirmed=False)
ROLLBACK = Rollback(reason="etcd/1: the disk is full")

TYPICAL: dict[State, tuple[View, list[str]]] = {
    State.INSTALLING: (view(ready=False), []),
    State.FOUNDING: (fresh(), []),
    State.AWAITING_DECISION: (
        fresh(bootstrap_blocker=f"backups exist. Run `{RESTORE}`"),
        [RESTORE],
    ),
    State.JOINING: (view(etcd=etcd(0, member(0, learner=True), 1, 2)), []),
    State.HEALTHY: (view(), []),
    State.DEGRADED: (
        changed(view(etcd=ONE_DOWN), 2, alive=False),
        ["juju remove-unit --force etcd/2"],
    ),
    State.UPGRADING: (in_phase(cluster(), Phase.ROLLING, 1), []),
    State.RESTORING: (view(proposal=dataclasses.replace(NEXT, source=Source.BACKUP)), []),
    State.ROLLED_BACK: (
        view(generation=dataclasses.replace(NEXT, source=Source.PREVIOUS, detail=ROLLBACK)),
        [],
    ),
    State.QUORUM_LOST: (view(etcd=silent(), units=(unit(0),)), [f"{RUN} recover"]),
    State.RECOVERING: (changed(ATTACHED, 1, token="old"), [f"{RUN} recover"]),
    State.NOT_RECOVERED: (
        changed(ATTACHED, 0, failure=Failure("two", "the disk is full")),
        [RESTORE],
    ),
    State.LEAVING: (
        changed(view(dying=True, etcd=etcd(0, 0)), 0, alive=False),
        ["juju add-unit etcd"],
    ),
    State.CORRUPT: (view(etcd=etcd(0, member(0, corrupt=True), 1)), [RESTORE]),
    State.DIFFERENT: (view(etcd=etcd(0, 0, 1, alarms=(Alarm(0, "CORRUPT"),))), [RESTORE]),
    State.CLOCK: (view(etcd=silent(clock_skewed=True), **TIMED_OUT), []),
    State.DOWN: (view(etcd=silent(Service.FAILED, failure="the disk is full")), []),
    State.HUNG: (
        changed(view(etcd=ONE_DOWN), 0, fault=Fault.HUNG),
        ["juju exec --unit etcd/0 -- systemctl kill -s KILL etcd"],
    ),
    State.FENCED: (view(disk=Disk("one", fenced=Fenced(2, "https://198.18.0.9:2380"))), []),
    State.STUCK: (
        changed(view(disk=Disk(), etcd=etcd(0, 1, 2)), 0, joins=3),
        ["juju remove-unit etcd/0", "juju add-unit etcd"],
    ),
    State.CONFLICT: (changed(ATTACHED, 1, token="other"), [f"{RUN} recover unit=UNIT"]),
    State.DATA_LOST: (
        view(etcd=silent(STOPPED), disk=Disk(), units=(emptied(0),), **TIMED_OUT),
        ["juju storage", RESTORE],
    ),
}


@pytest.mark.parametrize("state", State, ids=lambda state: state.value)
def test_status_suggests_commands(state: State):
    typical, commands = TYPICAL[state]
    found, message = messages.describe(typical)
    assert found is state
    assert re.findall(r"`(.*?)`", message) == commands


def test_statuses_fit_a_terminal():
    """`juju status` cuts long lines. Only a command or a quoted error may extend beyond 120."""
    typical = [messages.describe(each)[1] for each, _ in TYPICAL.values()]
    assert statistics.median(map(len, typical)) <= 120
    assert [m for m in typical if len(re.sub(r"`.*?`|the disk is full", "", m)) > 120] == []


def test_last_failure_is_reported():
    rolled_back = dataclasses.replace(NEXT, source=Source.PREVIOUS, detail=ROLLBACK)
    assert messages.describe_last_failure(State.HEALTHY, "", rolled_back).endswith(ROLLBACK.reason)
    assert messages.describe_last_failure(State.HEALTHY, "etcd/2 left", rolled_back).endswith(
        "etcd/2 left"
    )
    assert not messages.describe_last_failure(State.HEALTHY, "", NEXT)
    assert not messages.describe_last_failure(State.NOT_RECOVERED, "etcd/2 left", NEXT)
