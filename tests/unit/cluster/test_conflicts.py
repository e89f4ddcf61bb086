"""Each operation has one definition, and the declarations decide every action during it."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import conflicts
from cluster.maintenance.model import Hold
from cluster.model import rotation_record, steps
from cluster.model.generation import Source
from cluster.model.mode import Mode, Operation
from cluster.model.role_record import Order, RoleRecord
from cluster.model.rotation_record import Rotation
from cluster.model.unit_record import RestartLock
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Disk, Fenced, Releases
from cluster.modes import promotion
from cluster.rules import restore
from support.any_record import replace
from unit.cluster.views import unit, view

HEALTHY = view()
STARTING = replace(HEALTHY.generation, confirmed=False)
RESTORED = replace(STARTING, source=Source.BACKUP)
LATE = {"timers": (("confirm:1", HEALTHY.now - 301),)}
WAITING = Rotation("client", "a", "b", rotation_record.RotationStage.MIGRATE_CLIENTS)


@pytest.mark.parametrize(
    ("facts", "operations", "summary"),
    [
        ({}, "", "none"),
        ({"generation": STARTING, **LATE}, "bootstrap", "none"),
        ({"proposal": RESTORED}, "restore", "restore"),
        ({"generation": RESTORED}, "restore", "restore"),
        ({"generation": RESTORED, **LATE}, "stalled-restore", "restore"),
        ({"generation": RESTORED, "proposal": RESTORED, **LATE}, "restore", "restore"),
        ({"upgrade": Upgrade(1, "a", "b", generation=1)}, "upgrade", "upgrade"),
        ({"upgrade": Upgrade(1, "a", "b", generation=0)}, "", "none"),  # a restore has ended it
        ({"rotations": (WAITING,)}, "ca-overlap", "ca-rotation"),
        (
            {"rotations": (WAITING, Rotation("peer", "c", "d"))},
            "ca-rotation ca-overlap",
            "ca-rotation",
        ),
        ({"units": (unit(0), unit(1, token=None))}, "join", "none"),
        ({"units": (unit(0), unit(1, alive=False))}, "removal", "none"),
        ({"restart_lock": RestartLock("etcd/1", 1)}, "restart", "none"),
    ],
)
def test_operations_follow_from_the_records(facts, operations, summary):
    mode = replace(HEALTHY, **facts).mode
    assert ([each.value for each in mode.operations], mode.summary) == (
        operations.split(),
        summary,
    )


def test_health_reports_only_the_released_names():
    summary = Mode(operations=tuple(Operation)).summary
    assert summary == "takeover, promotion, restore, upgrade, ca-rotation"


def test_every_operation_has_a_name_for_messages():
    assert list(conflicts.SUBJECTS) == list(Operation)


@pytest.mark.parametrize("outdated", [False, True])
def test_maintenance_waits_like_defrag(outdated):
    """It also waits for the first start, and its task does not run during a takeover."""
    for each in set(Operation) - {Operation.BOOTSTRAP, Operation.TAKEOVER}:
        mode = Mode(operations=(each,), outdated=outdated)
        held = conflicts.current_hold(mode) is not Hold.NONE
        assert held is (each in conflicts.list_obstacles("defrag", mode)), each


@pytest.mark.parametrize(
    ("fence", "dismissed", "lifted"),
    [
        (Fenced(2), ("order",), True),
        (Fenced(2), (), False),
        (Fenced(2, "https://newer:2380"), ("order",), False),
        (Fenced(1, "standby b", "later order"), ("order",), False),
        (Fenced(), ("order",), False),
    ],
)
def test_reinstate_lifts_an_empty_fence(fence, dismissed, lifted):
    disk = replace(HEALTHY.disk, fenced=fence)
    found = replace(HEALTHY, disk=disk, role_record=RoleRecord(dismissed=dismissed))
    assert (steps.Unfence() in plan.decide(found)) is lifted


@pytest.mark.parametrize("quorum", [True, False])
def test_restore_on_an_older_release_waits_only_for_a_downgrade_that_can_finish(quorum):
    paused = Upgrade(1, "3.6.16-b", "3.5.37-a", paused=True, generation=1)
    found = replace(
        HEALTHY,
        units=(unit(0, token=None), unit(1, release=paused.previous)),
        etcd=HEALTHY.etcd if quorum else replace(HEALTHY.etcd, members=None),
        disk=Disk(),
        releases=Releases(paused.to),
        upgrade=paused,
        proposal=replace(RESTORED, number=2, token="two"),
    )
    (failure,) = restore.prepare(found)
    assert ("resume-upgrade" in failure.reason) is quorum
    assert ("Attach a release" in failure.reason) is not quorum


def test_label_gives_back_its_order():
    order = Order("my-etcd", "site-b", 1798529462.0)
    assert promotion.parse_label(promotion.label(order)) == order
    assert promotion.parse_label("standby b in model m at noon") is None
