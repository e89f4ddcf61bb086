"""A restored store starts above every revision that clients have seen."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster import plan
from cluster.analysis import revision_bump
from cluster.model import generation, steps
from cluster.model.generation import Generation, SourceDetail
from cluster.model.unit_record import DiskFacts, Failure
from cluster.model.view import Disk, Policy, View
from support.any_record import replace
from unit.cluster import views

REVISIONS = st.integers(0, revision_bump.LIMIT - 1)


def record(**detail: int | str) -> Generation:
    made = views.record(0, number=4, token="four", source=generation.Source.BACKUP)
    return replace(made, detail=SourceDetail(**detail))


@given(REVISIONS, REVISIONS, st.lists(st.none() | REVISIONS), REVISIONS, REVISIONS)
def test_first_revision_exceeds_all_known_revisions(
    snapshot: int, live: int, disks: list[int | None], high: int, backups: int
) -> None:
    facts = [None if each is None else DiskFacts(9, 9, each) for each in disks]
    begins = revision_bump.first_revision(
        snapshot=snapshot,
        live=live,
        disks=facts,
        record=record(first_revision=high),
        backups=backups,
    )
    known = [snapshot, live, high, backups, *(each for each in disks if each is not None)]
    assert begins == max(known) + revision_bump.MARGIN


def test_revision_limit_allows_a_century_of_restores() -> None:
    weekly_for_a_century = 52 * 100
    assert weekly_for_a_century * 2 * revision_bump.MARGIN < revision_bump.LIMIT
    assert revision_bump.MARGIN > 24 * 3600 * 10_000, "must cover a day of unrecorded writes"


@pytest.mark.parametrize(
    ("detail", "high"),
    [
        ({}, 0),
        ({"revision": 50, "first_revision": 2000}, 2000),
    ],
)
def test_highest_revision_is_read_from_the_record(detail: dict[str, int | str], high: int) -> None:
    assert revision_bump.highest_known(record(**detail)) == high
    assert revision_bump.highest_known(None) == 0


def detail_of(view: View) -> SourceDetail:
    (step,) = plan.plan(view).steps
    made = step.proposal if isinstance(step, steps.Propose) else None
    made = step.generation if isinstance(step, steps.Commit) else made
    assert made is not None
    return made.detail


def silent(**changes: object) -> View:
    return views.changed(views.view(etcd=views.silent(views.STOPPED)), 0, **changes)


def test_repeated_restore_reuses_no_revision() -> None:
    backup = SourceDetail(first_revision=70, revision=50)
    policy = Policy(recover_total_loss=True)
    lost = views.view(
        generation=views.record(0, 1, 2),
        disk=Disk(),
        etcd=views.silent(views.STOPPED),
        policy=policy,
        newest_backup=backup,
        timers=(("silent:1", 0.0), ("silent:4", 0.0)),
    )
    for unit in range(3):
        lost = views.changed(lost, unit, token=None, known_token="one", no_quorum=True)
    first = detail_of(lost)
    assert first.first_revision == 70 + revision_bump.MARGIN
    again = replace(record(), detail=first)
    for unit in range(3):
        lost = views.changed(lost, unit, known_token=again.token)
    second = detail_of(replace(lost, generation=again))
    assert second.first_revision == first.first_revision + revision_bump.MARGIN
    assert second.revision == first.revision == 50


def test_first_revision_after_recovery_considers_all_disks() -> None:
    made = replace(views.record(0, 1, 2), detail=SourceDetail(first_revision=9000))
    v = views.view(
        generation=made,
        recover="etcd/0",
        disk=Disk(token="one", facts=DiskFacts(1, 1, 10)),
        etcd=views.silent(views.STOPPED),
    )
    assert detail_of(v).first_revision == 9000 + revision_bump.MARGIN
    v = views.changed(v, 2, facts=DiskFacts(1, 1, 12_000))
    assert detail_of(v).first_revision == 12_000 + revision_bump.MARGIN


def test_rollback_keeps_highest_revision() -> None:
    failed = replace(
        record(first_revision=5000, previous_token="three", previous_number=3), confirmed=False
    )
    v = views.view(generation=failed, disk=Disk(token="four"))
    v = views.changed(v, 1, failure=Failure("four", "its disk is full"))
    assert detail_of(v).first_revision == 5000
