"""What a look hands to policy, and what it tells the other units."""

from __future__ import annotations

import contextlib
import pathlib
import time
import types

import pytest

import errors
from backup.remote import selection
from cluster.analysis import queries
from cluster.model import generation, steps
from cluster.model.generation import Founder, Generation
from cluster.model.view import Alarm, Disk, Etcd, Member, Service, Turn, Unit, View
from etcd.client import responses
from etcd.datadir.root import Root
from etcd.offline import integrity
from etcd.server import exit_reason, service
from etcd.server.exit_reason import Failure, FailureKind
from hook.backups.manager import Backups
from hook.context import local_state
from hook.reconcile import observe, publish
from support import fake_unit

FOUNDERS = (Founder("etcd/0", "https://a:2380"),)
RECORD = Generation(1, "one", generation.Source.NEW, FOUNDERS, confirmed=True)
MEMBERS = (Member(1, "etcd-0", ("https://a:2380",), ("https://a:2379",), healthy=True),)


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> fake_unit.Unit:
    monkeypatch.setattr(local_state, "LOCAL", tmp_path / "notes")
    monkeypatch.setattr(local_state, "SINCE", tmp_path / "since.json")
    monkeypatch.setattr(local_state, "JOINS", tmp_path / "joins.json")
    told = Unit("etcd/0", heard="one", unanswered=True)
    return fake_unit.made(tmp_path, fake_unit.Peers(record=RECORD, told=told))


def build_view(unit: fake_unit.Unit) -> View:
    return observe.Observer(unit, Backups(unit, selection.OFF, "here")).build_view(leader=False)


def answered(monkeypatch: pytest.MonkeyPatch, members: tuple[Member, ...] | None) -> None:
    seen = Etcd(Service.STOPPED, members)
    monkeypatch.setattr(observe, "look", lambda *_, **__: seen)


def test_given_a_unit_that_told_of_no_quorum_when_one_answers_then_its_word_holds_for_the_hook(
    unit, monkeypatch
):
    answered(monkeypatch, MEMBERS)
    seen = [build_view(unit) for _ in range(2)]
    assert [each.said_unanswered for each in seen] == [True, True]
    assert not unit.peers.told.unanswered, "what the others read when the hook has ended"


def test_given_alarms_that_come_at_the_second_asking_when_looked_then_a_corrupt_member_is_one(
    monkeypatch,
):
    """Else it counts towards the quorum, and another one may restart."""
    client = types.SimpleNamespace(
        endpoints=(),
        observe=lambda _: responses.Membership(MEMBERS, 7, 1),
        alarms=lambda: (Alarm(1, "CORRUPT"),),
    )
    node = types.SimpleNamespace(
        local_url="https://a:2379",
        endpoints=lambda: ("https://a:2379",),
        client=lambda: contextlib.nullcontext(client),
    )
    monkeypatch.setattr(service, "state", lambda: Service.STOPPED)
    (member,) = observe.look(node).members or ()
    assert member.corrupt


def test_given_silence_for_a_minute_when_looked_then_the_unit_tells_that_it_asks_in_vain(
    unit, monkeypatch
):
    answered(monkeypatch, None)
    unit.notes.remember((queries.silent_key(RECORD),), time.time() - 59)
    build_view(unit)
    assert not unit.peers.told.unanswered
    unit.notes.remember((queries.silent_key(RECORD),), time.time() - 61)
    build_view(unit)
    assert unit.peers.told.unanswered


@pytest.mark.parametrize("ahead", [86400.0, -86400.0])
def test_given_a_clock_that_is_set_after_the_boot_when_looked_then_only_what_has_passed_counts(
    unit, monkeypatch, ahead
):
    """Else all units call the cluster dead while it comes up, and found anew from one of them."""
    answered(monkeypatch, None)
    real = time.time
    unit.notes.remember((queries.silent_key(RECORD),), real() - 30)
    monkeypatch.setattr(time, "time", lambda: real() + ahead)
    build_view(unit)
    assert not unit.peers.told.unanswered
    assert unit.notes.since()[queries.silent_key(RECORD)] == pytest.approx(
        real() + ahead - 30, abs=5
    )


def test_given_data_that_could_not_be_examined_when_looked_again_then_it_is_examined_again(
    unit, monkeypatch, tmp_path
):
    """Neither whole nor broken: etcd's own word is told, and nothing is done to the data."""
    monkeypatch.setattr(local_state, "EXAMINED", tmp_path / "examined")
    corrupt = Failure(FailureKind.CORRUPT, "its database is corrupt")

    def hindered(*_: object) -> bool:
        raise errors.ToolError("no memory")

    monkeypatch.setattr(exit_reason, "why_failed", lambda: corrupt)
    monkeypatch.setattr(integrity, "confirms", hindered)
    found = observe._failure(unit, Etcd(Service.FAILED, MEMBERS))
    assert found is not None and not found.data_broken and found.sentence.endswith("no memory")
    monkeypatch.setattr(integrity, "confirms", lambda *_: True)
    assert observe._failure(unit, Etcd(Service.FAILED, MEMBERS)) == corrupt


def test_given_data_that_an_earlier_revision_called_broken_when_looked_again_then_it_is_examined(
    unit, monkeypatch, tmp_path
):
    """It may have lacked the memory to read it, and notes outlive a refresh."""
    corrupt = Failure(FailureKind.CORRUPT, "its database is corrupt")
    monkeypatch.setattr(local_state, "EXAMINED", tmp_path / local_state.EXAMINED.name)
    looked = f"{corrupt} {[member.id for member in MEMBERS]} {integrity.mark(unit.root.etcd_dir)}"
    (tmp_path / "examined").write_text(f"{looked}\nbroken")
    monkeypatch.setattr(exit_reason, "why_failed", lambda: corrupt)
    monkeypatch.setattr(integrity, "confirms", lambda *_: False)
    found = observe._failure(unit, Etcd(Service.FAILED, MEMBERS))
    assert found is not None and not found.data_broken


@pytest.mark.parametrize("source", [generation.Source.PREVIOUS, generation.Source.NEW])
def test_given_data_that_a_restore_put_aside_when_it_is_taken_back_then_told_as_ready(
    unit, monkeypatch, source
):
    answered(monkeypatch, None)
    record = Generation(3, "one", source, FOUNDERS)
    unit.peers.record = record
    monkeypatch.setattr(Root, "disk", lambda *_, **__: Disk(kept=("one",)))
    build_view(unit)
    back = source is generation.Source.PREVIOUS
    assert unit.peers.told.prepared == ("one" if back else None)


@pytest.mark.parametrize(
    ("holder", "restarts", "looks"),
    [("etcd/1", 7, False), ("etcd/0", None, False), ("etcd/0", 6, False), ("etcd/0", 7, True)],
)
def test_given_a_turn_when_etcd_ran_on_in_it_then_nobody_looks_whom_it_dials(
    unit, holder, restarts, looks
):
    unit.peers.granted = Turn(holder, 7)
    if restarts:
        unit.notes.note(restarted=restarts)
    fake_unit.executor(unit).do(steps.EndTurn())
    assert publish._restarted(unit) is looks
