"""A typical status for each state: the commands that it suggests, and its length."""

from __future__ import annotations

import re
import statistics

import pytest

from cluster.model.generation import Generation, Rollback, Source
from cluster.model.role_record import RoleRecord
from cluster.model.unit_record import Ahead, DiskFacts, Failure, Fault, RestartLock
from cluster.model.upgrade_record import UpgradePhase
from cluster.model.view import Alarm, Disk, Fenced, PeerPort, Policy, Service, View
from cluster.status import messages
from cluster.status.messages import State
from support.any_record import replace
from unit.cluster.takeover.takeover_views import JOINING, REMOVING, awaiting_takeover, during
from unit.cluster.upgrade.rollout_views import cluster, in_phase
from unit.cluster.views import (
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

RUN = "juju run etcd/leader"
RESTORE = f"{RUN} restore time=latest"
PREVIEW = f"{RESTORE} dry-run=true --wait=1h"
TIMED_OUT = {"timers": (("silent:1", 0.0),)}
ATTACHED = fresh(disk=Disk(token="old", facts=DiskFacts(1, 5, 5)))
ONE_DOWN = etcd(0, 0, 1, member(2, healthy=False))
NEXT = record(0, 1, 2, number=2, token="two", confirmed=False)
ROLLBACK = Rollback(reason="etcd/1: the disk is full")

TYPICAL: dict[State, tuple[View, list[str]]] = {
    State.INSTALLING: (view(ready=False), []),
    State.BOOTSTRAPPING: (fresh(), []),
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
    State.UPGRADING: (in_phase(cluster(), UpgradePhase.ROLLING, 1), []),
    State.RESTORING: (view(proposal=replace(NEXT, source=Source.BACKUP)), []),
    State.ROLLED_BACK: (
        view(generation=replace(NEXT, source=Source.PREVIOUS, detail=ROLLBACK)),
        [],
    ),
    State.QUORUM_LOST: (view(etcd=silent(), units=(unit(0),)), [f"{RUN} recover"]),
    State.RECOVERING: (changed(ATTACHED, 1, token="old"), [f"{RUN} recover"]),
    State.NOT_RECOVERED: (
        changed(ATTACHED, 0, failure=Failure("two", "the disk is full")),
        [PREVIEW],
    ),
    State.LEAVING: (
        changed(view(dying=True, etcd=etcd(0, 0)), 0, alive=False),
        ["juju add-unit etcd"],
    ),
    State.CORRUPT: (view(etcd=etcd(0, member(0, corrupt=True), 1)), [PREVIEW]),
    State.DIFFERENT: (
        view(etcd=etcd(0, 0, 1, alarms=(Alarm(0, "CORRUPT"),))),
        [f"{RUN} health", PREVIEW],
    ),
    State.CLOCK: (view(etcd=silent(clock_skewed=True), **TIMED_OUT), []),
    State.DOWN: (view(etcd=silent(Service.FAILED, failure="the disk is full")), []),
    State.HUNG: (
        changed(view(etcd=ONE_DOWN), 0, fault=Fault.HUNG),
        ["juju exec --unit etcd/0 -- systemctl kill -s KILL etcd"],
    ),
    State.FENCED: (view(disk=Disk("one", fenced=Fenced(2, "https://198.18.0.9:2380"))), []),
    State.RECORD_OUTDATED: (changed(view(), 1, ahead=Ahead(2, "two", 2)), [f"{RUN} recover"]),
    State.AWAITING_REMOTE: (
        view(
            etcd=silent(STOPPED),
            units=(unit(0, last_started=0),),
            role_record=RoleRecord(folders=("folder",)),
            order_problem="the remote does not respond",
        ),
        [],
    ),
    State.REPLACED: (
        changed(view(), 1, replaced_by="standby far in model b at 2026"),
        [f"{RUN} reinstate"],
    ),
    State.PROMOTION_BLOCKED: (
        view(
            generation=Generation(1, "one", Source.BACKUP, ()),
            role_record=RoleRecord("folder"),
            timers=(("confirm:1", -1e6),),
        ),
        [f"{RUN} promote --wait=1h"],
    ),
    State.STANDBY: (view(generation=None, disk=Disk(), policy=Policy(standby=True)), []),
    State.STUCK: (
        changed(view(disk=Disk(), etcd=etcd(0, 1, 2)), 0, joins=3),
        ["juju remove-unit etcd/0", "juju add-unit etcd"],
    ),
    State.CONFLICT: (changed(ATTACHED, 1, token="other"), [f"{RUN} recover unit=UNIT"]),
    State.DATA_LOST: (
        view(etcd=silent(STOPPED), disk=Disk(), units=(emptied(0),), **TIMED_OUT),
        ["juju storage", PREVIEW],
    ),
    State.TAKEOVER: (during(REMOVING), []),
    State.TAKEOVER_BLOCKED: (awaiting_takeover(), [f"{RUN} take-over"]),
    State.TAKEOVER_SERVING: (during(JOINING), [f"{RUN} finish-take-over"]),
}


PLANNED = [state for state in State if "standby-" not in state.value]  # The hook sets those.


@pytest.mark.parametrize("state", PLANNED, ids=lambda state: state.value)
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
    rolled_back = replace(NEXT, source=Source.PREVIOUS, detail=ROLLBACK)
    assert messages.describe_last_failure(State.HEALTHY, "", rolled_back).endswith(ROLLBACK.reason)
    assert messages.describe_last_failure(State.HEALTHY, "etcd/2 left", rolled_back).endswith(
        "etcd/2 left"
    )
    assert not messages.describe_last_failure(State.HEALTHY, "", NEXT)
    assert not messages.describe_last_failure(State.NOT_RECOVERED, "etcd/2 left", NEXT)


RESTORED = replace(NEXT, source=Source.BACKUP)
LOCKED = RestartLock("etcd/2", 1)


def without_status(port: PeerPort, **values):
    """Return etcd's state when etcd-2 reports no status."""
    return etcd(0, 0, 1, member(2, healthy=False, raft_index=0, peer_port=port, **values))


@pytest.mark.parametrize(
    ("seen", "waited", "deadline"),
    [(silent(held=True), 20, []), (ONE_DOWN, 100, ["02:50:00 UTC"])],
)
def test_restore_status_names_deadline_only_of_a_slow_wait(seen, waited: int, deadline: list):
    timers = (("confirm:2", 10_000.0 - waited),)
    waiting = view(generation=RESTORED, disk=Disk("two"), etcd=seen, timers=timers)
    state, message = messages.describe(changed(waiting, 1, token="two"))
    assert state is State.RESTORING
    assert re.findall(r"etcd/\d", message) == ["etcd/2"]
    assert re.findall(r"[\d:]+ UTC", message) == deadline


@pytest.mark.parametrize(("waited", "deadline"), [(20, []), (100, ["02:50:00 UTC"])])
def test_rollback_status_names_deadline_only_of_a_slow_wait(waited: int, deadline: list):
    back = replace(NEXT, source=Source.PREVIOUS, detail=ROLLBACK)
    timers = (("confirm:2", 10_000.0 - waited),)
    state, message = messages.describe(view(generation=back, etcd=silent(), timers=timers))
    assert state is State.ROLLED_BACK
    assert re.findall(r"[\d:]+ UTC", message) == deadline


def test_preparation_status_names_late_unit_and_deadline():
    timers = (("proposal:two", 9_900.0), ("ready:two", 9_910.0))
    waiting = view(proposal=RESTORED, disk=Disk("one", prepared=("two",)), timers=timers)
    _, message = messages.describe(changed(waiting, 1, prepared="two"))
    assert message.endswith("for etcd/2, at most until 03:45:00 UTC")
    early = replace(waiting, timers=(("proposal:two", 9_990.0),))
    assert messages.describe(changed(early, 1, prepared="two"))[1].endswith("for etcd/2")


@pytest.mark.parametrize(
    ("port", "lock", "expected"),
    [
        (PeerPort.CLOSED, LOCKED, "is restarting"),
        (PeerPort.SILENT, LOCKED, "is restarting"),
        (PeerPort.OPEN, LOCKED, "is restarting"),
        (PeerPort.CLOSED, RestartLock("etcd/1", 1), "is stopped"),
        (PeerPort.SILENT, RestartLock(), "is hung"),
        (PeerPort.OPEN, RestartLock(), "is starting"),
    ],
)
def test_status_does_not_report_running_machine_as_down(
    port: PeerPort, lock: RestartLock, expected: str
):
    state, message = messages.describe(view(etcd=without_status(port), restart_lock=lock))
    assert state is State.DEGRADED
    assert message.startswith(f"etcd-2 {expected}")
    assert not re.search("not responding|Start the machine|fix the network", message)


def test_dead_lock_holder_is_not_reported_as_restarting():
    dead = view(etcd=without_status(PeerPort.UNREACHABLE), restart_lock=LOCKED)
    assert "Start the machine of etcd/2" in messages.describe(dead)[1]


def test_status_names_restart_as_cause_of_missing_quorum():
    assert "etcd-2 is restarting" in messages.describe(view(etcd=silent(), restart_lock=LOCKED))[1]


@pytest.mark.parametrize("timers", [{}, TIMED_OUT])
def test_status_names_hung_member_as_cause_of_missing_quorum(timers):
    pair = view(etcd=silent(), units=(unit(0), unit(1, started=False, fault=Fault.HUNG)), **timers)
    _, message = messages.describe(pair)
    assert "etcd-1 is hung" in message and "Start the machine" not in message


def test_bootstrap_waits_for_late_member():
    late = view(generation=record(0, 1, 2, confirmed=False), etcd=ONE_DOWN)
    state, message = messages.describe(late)
    assert state is State.BOOTSTRAPPING and "etcd-2" in message
    overdue = replace(late, timers=(("confirm:1", 0.0),))
    assert messages.describe(overdue)[0] is State.DEGRADED


def test_promoted_member_is_reported_as_not_started_yet():
    promoted = view(etcd=without_status(PeerPort.OPEN, name="", client_urls=()))
    assert messages.describe(promoted)[1] == "etcd-2 has not started yet"


@pytest.mark.parametrize("situation", [{}, {"leader": False, **TIMED_OUT}])
def test_new_unit_suggests_no_command_before_automatic_restore(situation):
    new = view(
        etcd=silent(STOPPED),
        disk=Disk(),
        units=(emptied(0),),
        policy=Policy(recover_total_loss=True),
        **situation,
    )
    _, message = messages.describe(new)
    assert "backup" in message and RUN not in message


@pytest.mark.parametrize("service", [Service.RUNNING, Service.FAILED, STOPPED])
@pytest.mark.parametrize("broken", ["", "its write-ahead log is damaged"])
def test_full_disk_is_named_in_every_state_of_the_service(service, broken):
    disk = Disk("one", broken=broken, full="the disk is full")
    alone = view(etcd=silent(service), units=(unit(0),), disk=disk, **TIMED_OUT)
    state, message = messages.describe(alone)
    assert state is State.DOWN and disk.full in message and RUN not in message


def test_full_disk_of_another_unit_comes_before_the_advice_to_recover():
    units = tuple(unit(number, no_quorum=True) for number in range(3))
    lost = view(etcd=silent(), units=units, **TIMED_OUT)
    assert f"{RUN} recover" in messages.describe(lost)[1]
    state, message = messages.describe(changed(lost, 1, disk_full=True))
    assert state is State.QUORUM_LOST and "full on etcd/1" in message
    assert message.index("Free up space") < message.index("lost for good") < message.index(RUN)


def test_future_ca_is_reported_at_once_as_a_clock_problem():
    alone = view(etcd=silent(ca_valid_from=2 * 86400.0), units=(unit(0),))
    for each in (alone, replace(alone, **TIMED_OUT)):
        state, message = messages.describe(each)
        assert state is State.CLOCK and "1970-01-03 00:00 UTC" in message and RUN not in message


@pytest.mark.parametrize("confirmed", [True, False])
def test_member_with_a_future_certificate_is_told_to_correct_its_clock(confirmed: bool):
    ahead = without_status(PeerPort.OPEN, clock_ahead=True)
    state, message = messages.describe(
        view(etcd=ahead, generation=record(0, 1, 2, confirmed=confirmed))
    )
    assert state is State.DEGRADED and message.endswith("the clock of etcd/2")


def test_own_clock_is_suspected_if_most_certificates_are_not_valid_yet():
    others = (member(n, healthy=False, peer_port=PeerPort.OPEN, clock_ahead=True) for n in (1, 2))
    assert messages.describe(view(etcd=etcd(0, 0, *others)))[0] is State.CLOCK


def test_member_that_serves_on_a_full_disk_is_not_down():
    assert messages.describe(view(disk=Disk("one", full="full")))[0] is State.HEALTHY


@pytest.mark.parametrize(
    "other",
    [{}, {"started": False}, {"no_quorum": True}, {"disk_full": True}, {"fault": Fault.HUNG}],
    ids=str,
)
@pytest.mark.parametrize("size", [2, 3, 5])
def test_status_without_quorum_advises_the_preview_and_no_removal(size: int, other: dict):
    units = (unit(0), *(unit(number, **other) for number in range(1, size)))
    lost = view(etcd=silent(), units=units, generation=record(*range(size)), **TIMED_OUT)
    state, message = messages.describe(lost)
    assert state is State.QUORUM_LOST
    assert re.findall(r"`(.*?)`", message) == [f"{RUN} recover"]
    assert "remove" not in message.lower()


def test_joining_unit_is_not_reported_as_having_old_data():
    joining = changed(
        view(etcd=etcd(0, 0, 1, member(2, learner=True, healthy=False))), 2, token=None
    )
    assert messages.describe(joining) == (State.DEGRADED, "etcd-2 is catching up as a learner")
    assert "not switched" in messages.describe(changed(joining, 2, token="older"))[1]


def test_status_explains_wait_for_reports_of_data():
    new = view(etcd=silent(STOPPED), disk=Disk(), units=(emptied(3),))
    state, message = messages.describe(new)
    assert state is State.QUORUM_LOST
    assert re.findall(r"`(.*?)`", message) == ["juju storage"]
