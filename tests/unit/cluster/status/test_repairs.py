"""Which of the planner's steps count as automatic repairs, and the status note about them."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.model import steps
from cluster.model.generation import LocalFile, RemoteBackup, Rollback, Source, Survivor
from cluster.model.repair import Repair
from cluster.model.unit_record import Fault, RestartLock
from cluster.model.upgrade_record import Upgrade, UpgradePhase
from cluster.model.view import Alarm, Disk, Policy, Service, View
from cluster.status import repairs
from simulation.membership import check
from support.any_record import replace
from unit.cluster.views import blank, changed, etcd, fresh, member, record, silent, unit, view

LOCK = RestartLock("etcd/1", 1)
DOWN = member(1, healthy=False)
PLANS: dict[str, tuple[View, list[str]]] = {
    "diverged": (view(1, etcd=etcd(1, 0, member(1, diverged=True), 2)), ["data"]),
    "damaged": (view(1, etcd=etcd(1, 0, DOWN, 2), disk=Disk("one", broken="bad WAL")), ["data"]),
    "wiped": (view(1, etcd=etcd(1, 0, DOWN, 2, service=Service.STOPPED), disk=Disk()), ["data"]),
    "hung": (
        changed(view(1, etcd=etcd(1, 0, DOWN, 2), restart_lock=LOCK), 1, fault=Fault.HUNG),
        ["restart"],
    ),
    "orphan": (view(etcd=etcd(0, 0, 1, 2, 3)), ["member"]),
    "stuck-learner": (
        view(
            etcd=etcd(0, 0, 1, 2, blank(3)),
            units=tuple(map(unit, range(4))),
            timers=(("learner:103:0", 0.0),),
        ),
        ["member"],
    ),
    "leftover-alarm": (view(etcd=etcd(0, 0, 1, 2, alarms=(Alarm(9, "CORRUPT"),))), ["alarm"]),
    "scale-in": (changed(view(1, dying=True), 1, alive=False), []),
    "rolling-restart": (view(1, etcd=etcd(1, 0, 1, 2, stale=True), restart_lock=LOCK), []),
    "restore": (view(1, generation=record(0, 1, 2, number=2, token="two")), []),
    "bootstrap": (fresh(), []),
}


def kind(seen: View, step: steps.Step) -> str:
    found = repairs.from_step(seen, step)
    return found.kind if found else ""


@pytest.mark.parametrize("name", PLANS)
def test_plan_records_only_repairs(name: str):
    seen, kinds = PLANS[name]
    planned = planner.decide(seen)
    assert planned
    assert [found for step in planned if (found := kind(seen, step))] == kinds


@pytest.mark.parametrize(
    ("source", "detail", "confirmed", "expected"),
    [
        (Source.SURVIVOR, Survivor(unit="etcd/0"), True, "recovery"),
        (Source.SURVIVOR, Survivor(unit="etcd/0"), False, ""),
        (Source.SURVIVOR, Survivor(unit="etcd/0", by_operator="yes"), True, "restore"),
        (Source.BACKUP, RemoteBackup(id="b"), True, "restore"),
        (Source.BACKUP, RemoteBackup(id="b"), False, ""),
        (Source.BACKUP, LocalFile(path="/f"), True, "restore"),
        (Source.PREVIOUS, Rollback(reason="timed out"), False, "rollback"),
        (Source.PREVIOUS, Rollback(reason="timed out"), True, ""),
    ],
)
def test_commit_is_recorded_with_its_kind(source, detail, confirmed: bool, expected: str):
    committed = record(0, source=source, detail=detail, confirmed=confirmed)
    assert kind(view(), steps.Commit(committed)) == expected


def test_recovery_from_survivor_names_its_cause():
    committed = record(0, source=Source.SURVIVOR, detail=Survivor(unit="etcd/0"), confirmed=True)
    found = repairs.from_step(view(), steps.Commit(committed))
    assert found and "quorum" in found.cause


def test_total_loss_recovery_is_recorded():
    lost = fresh(policy=Policy(recover_total_loss=True), newest_backup=RemoteBackup(id="b"))
    (step,) = planner.decide(lost)
    assert isinstance(step, steps.Propose) and step.proposal is not None
    confirm = steps.Commit(replace(step.proposal, confirmed=True))
    assert kind(view(generation=step.proposal), confirm) == "recovery"


def test_release_rollback_is_recorded():
    rolling = Upgrade(1, "3.5.16-a", "3.5.35-b", UpgradePhase.ROLLING)
    returning = replace(rolling, phase=UpgradePhase.RETURNING)
    assert kind(view(upgrade=rolling), steps.Restart(rolling.to)) == ""
    assert kind(view(upgrade=returning), steps.Restart(rolling.previous)) == "release"
    assert kind(view(etcd=silent()), steps.SwitchBack(1, rolling.previous, "exits")) == "release"


@pytest.mark.parametrize(
    ("of_kind", "age", "noted"),
    [
        ("data", 60, True),
        ("recovery", 60, True),
        ("authentication", 60, True),
        ("data", 90_000, False),
        ("restart", 60, False),
    ],
)
def test_status_mentions_recent_notable_repairs(of_kind: str, age: int, noted: bool):
    plan = planner.plan(view(now=1e6, repairs=(Repair(1_000_000 - age, of_kind, "did this"),)))
    assert (plan.status, plan.message) == ("active", "Healthy with 3 known peers")
    assert [each.message.startswith("did this") for each in plan.advisories] == [True] * noted


@pytest.mark.usefixtures("untraced")
def test_histories_describe_every_step():
    kinds: set[str] = set()

    def decide(seen: View) -> planner.Plan:
        plan = planner.plan(seen)
        kinds.update(kind(seen, step) for step in plan.steps)
        return plan

    for seed in range(40):
        check.play(seed, decide)
    assert {"data", "member"} <= kinds
