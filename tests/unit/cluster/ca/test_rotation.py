"""The stages of a CA rotation, and their statuses."""

from __future__ import annotations

from typing import Any

import pytest

from cluster import plan
from cluster.ca import rotation
from cluster.model import generation, rotation_record, steps
from cluster.model.generation import Generation
from cluster.model.rotation_record import Rotation
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Disk, Etcd, Member, Service, View
from support.any_record import replace
from support.unit_records import change_unit, make_unit

Stage = rotation_record.RotationStage
NOW = 100_000.0
PEER = Rotation("peer", "old", "new", since=NOW - 100)
CLIENT = replace(PEER, domain="client")
BOTH = ("new", "old")
DONE: dict[Stage, dict[str, Any]] = {
    Stage.TRUST: {"trusted_cas": BOTH, "presented_cas": ("old",)},
    Stage.MIGRATE_CLIENTS: {"trusted_cas": BOTH, "presented_cas": BOTH},
    Stage.PRESENT: {"trusted_cas": BOTH, "presented_cas": ("new",)},
    Stage.FORGET: {"trusted_cas": ("new",), "presented_cas": ("new",)},
}
"""What a unit reports when it has finished each stage."""


def view(record: Rotation | None, *finished: Stage, **values: Any) -> View:
    """Return the leader's view of a healthy cluster whose units have finished these stages."""
    units = tuple(
        make_unit(f"etcd/{n}", token="one", member_id=n, **DONE[stage])
        for n, stage in enumerate(finished or (Stage.TRUST,) * 3)
    )
    members = tuple(
        Member(n, f"etcd-{n}", (f"https://m{n}:2380",), ("x",), healthy=True)
        for n in range(len(units))
    )
    base = View(
        me="etcd/0", leader=True, now=NOW, ready=True, dying=False, planned=3, units=units,
        generation=Generation(1, "one", generation.Source.NEW, (), confirmed=True),
        proposal=None, disk=Disk("one"),
        etcd=Etcd(Service.RUNNING, members, 7, 0, 0), fresh_token="two",
        rotations=(record,) if record else (),
    )  # fmt: skip
    return replace(base, **values)


def at(record: Rotation, stage: Stage, **values: Any) -> Rotation:
    return replace(record, stage=stage, **values)


@pytest.mark.parametrize("record", [PEER, CLIENT], ids=lambda each: each.domain)
@pytest.mark.parametrize("stage", [Stage.TRUST, Stage.PRESENT, Stage.FORGET])
def test_stage_waits_for_every_unit(record, stage):
    order = rotation_record.ORDER[record.domain]
    before = order[order.index(stage) - 1] if stage is not Stage.TRUST else None
    current = at(record, stage)
    assert rotation.advance(view(current, stage, stage, stage)) == (
        steps.Rotate(current.domain, stage),
    )
    if before:
        assert rotation.advance(view(current, stage, before, stage)) is None
    done = view(current, stage, stage, stage)
    leaving = change_unit(done.units[1], alive=False, trusted_cas=(), presented_cas=())
    units = (done.units[0], leaving, done.units[2])
    assert rotation.advance(replace(done, units=units)) is None
    assert rotation.pending_units(replace(done, units=units), current) == ["etcd/1"]


@pytest.mark.parametrize(
    "values",
    [
        {"generation": None},
        {"proposal": Generation(2, "two", generation.Source.BACKUP, ())},
        {"etcd": Etcd(Service.RUNNING)},
        {"units": ()},
        {"upgrade": Upgrade(1, "3.5.35-a", "3.6.16-b", generation=1)},
    ],
)
def test_unstable_cluster_pauses_rotation(values):
    assert rotation.advance(view(PEER)) is not None
    assert rotation.advance(view(PEER, **values)) is None
    assert rotation.renew(view(None, expiring_cas=("peer",), **values)) is None


def test_learn_stage_lasts_for_the_ca_overlap_period():
    learning = at(CLIENT, Stage.MIGRATE_CLIENTS)
    three = (Stage.MIGRATE_CLIENTS,) * 3

    def advances(since: float, **ended: float) -> bool:
        known = view(replace(learning, since=since), *three)
        known = replace(known, overlap=rotation_record.Overlap(3600, **ended))
        return rotation.advance(known) is not None

    assert not advances(NOW - 3599)
    assert advances(NOW - 3600)
    assert advances(NOW - 60, ended=NOW - 10)
    assert not advances(NOW - 60, ended=NOW - 70)  # `finish-rotation` ran before this stage began.
    assert not advances(NOW - 10, ended=NOW)  # Related applications still need time.


def test_stage_with_future_start_time_is_restarted():
    ahead = at(CLIENT, Stage.TRUST, since=NOW + 3600)
    done = view(ahead, Stage.PRESENT, Stage.PRESENT, Stage.PRESENT)
    assert rotation.advance(done) == (steps.Rotate("client", Stage.TRUST, again=True),)


def test_expiring_ca_is_renewed_unless_it_is_rotating():
    assert rotation.renew(view(None, expiring_cas=("peer",))) == (steps.RenewCAs(),)
    assert rotation.renew(view(PEER, expiring_cas=("peer",))) is None
    assert rotation.renew(view(PEER, expiring_cas=("peer", "client"))) == (steps.RenewCAs(),)


def test_learn_stage_needs_no_restarts():
    assert not rotation.needs_restarts(view(None))
    assert [rotation.needs_restarts(view(at(CLIENT, stage))) for stage in Stage] == [
        True, False, True, True,
    ]  # fmt: skip


def test_status_shows_stage_and_command():
    def said(record: Rotation, *finished: Stage) -> str:
        found = plan.plan(view(record, *finished))
        assert found.status == "active"
        return found.advisories[0].message

    trusting = said(at(PEER, Stage.FORGET), Stage.PRESENT, Stage.FORGET, Stage.PRESENT)
    assert "1 of 3" in trusting
    learning = said(at(CLIENT, Stage.MIGRATE_CLIENTS), *(Stage.MIGRATE_CLIENTS,) * 3)
    assert "1970-01-03 03:45 UTC" in learning
    assert "`juju run etcd/leader finish-rotation`" in learning


@pytest.mark.parametrize(("ended", "advances"), [(0.0, False), (NOW - 200, False), (NOW, True)])
def test_unconfirmed_client_holds_rotation_until_operator_ends_it(ended, advances):
    held = view(
        at(CLIENT, Stage.MIGRATE_CLIENTS),
        overlap=rotation_record.Overlap(0.0, ended, unconfirmed=(7,)),
    )
    assert bool(rotation.advance(held)) is rotation.needs_polling(held) is advances
    assert ("etcd-client:7" in rotation.describe_progress(held)[0]) is not advances
