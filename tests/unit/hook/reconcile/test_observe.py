"""Tests for the planner's view, and for the state that a unit publishes."""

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
from cluster.model.generation import Generation, InitialMember
from cluster.model.unit_record import RestartLock
from cluster.model.view import Alarm, Disk, Etcd, Member, Service, View
from etcd.client import responses
from etcd.datadir.root import DataRoot
from etcd.offline import integrity
from etcd.server import exit_reason, service
from etcd.server.exit_reason import ExitReason, FailureKind
from hook.backups.manager import Backups
from hook.context import local_state
from hook.reconcile import observe
from support import fake_unit
from support.unit_records import make_unit

INITIAL_MEMBERS = (InitialMember("etcd/0", "https://a:2380"),)
RECORD = Generation(1, "one", generation.Source.NEW, INITIAL_MEMBERS, confirmed=True)
MEMBERS = (Member(1, "etcd-0", ("https://a:2380",), ("https://a:2379",), healthy=True),)


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> fake_unit.Unit:
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(local_state.TIMERS_FILE, "path", tmp_path / "since.json")
    monkeypatch.setattr(local_state.JOINS_FILE, "path", tmp_path / "joins.json")
    published = make_unit("etcd/0", known_token="one", no_quorum=True)
    return fake_unit.create(tmp_path, fake_unit.Peers(record=RECORD, published=published))


def build_view(unit: fake_unit.Unit) -> View:
    return observe.Observer(unit, Backups(unit, selection.OFF, "here")).build_view(leader=False)


def answered(monkeypatch: pytest.MonkeyPatch, members: tuple[Member, ...] | None) -> None:
    seen = Etcd(Service.STOPPED, members)
    monkeypatch.setattr(observe, "observe_etcd", lambda *_, **__: seen)


def test_view_keeps_state_from_hook_start(unit, monkeypatch):
    answered(monkeypatch, MEMBERS)
    seen = [build_view(unit) for _ in range(2)]
    assert [each.published_no_quorum for each in seen] == [True, True]
    assert not unit.peers.published.cluster.no_quorum, "other units see this after the hook ends"


@pytest.mark.parametrize(("local_id", "counted"), [(None, 1), (1, 0)])
def test_join_stops_counting_once_it_has_succeeded(unit, monkeypatch, local_id, counted):
    unit.local_state.record_join()
    seen = Etcd(Service.RUNNING, MEMBERS, local_id=local_id)
    monkeypatch.setattr(observe, "observe_etcd", lambda *_, **__: seen)
    build_view(unit)
    assert unit.peers.published.progress.joins == counted


def test_alarm_raised_after_status_check_marks_member_corrupt(monkeypatch):
    """Otherwise it would count towards quorum, and another member could restart."""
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
    (member,) = observe.observe_etcd(node).members or ()
    assert member.corrupt


def test_quorum_loss_is_published_after_a_minute(unit, monkeypatch):
    answered(monkeypatch, None)
    unit.local_state.update_timers((queries.no_quorum_timer_key(RECORD),), time.time() - 59)
    build_view(unit)
    assert not unit.peers.published.cluster.no_quorum
    unit.local_state.update_timers((queries.no_quorum_timer_key(RECORD),), time.time() - 61)
    build_view(unit)
    assert unit.peers.published.cluster.no_quorum


@pytest.mark.parametrize("ahead", [86400.0, -86400.0])
def test_clock_jump_does_not_advance_timers(unit, monkeypatch, ahead):
    """Otherwise the units would report a starting cluster as dead, and begin a recovery."""
    answered(monkeypatch, None)
    real = time.time
    unit.local_state.update_timers((queries.no_quorum_timer_key(RECORD),), real() - 30)
    monkeypatch.setattr(time, "time", lambda: real() + ahead)
    build_view(unit)
    assert not unit.peers.published.cluster.no_quorum
    assert unit.local_state.read_timers()[queries.no_quorum_timer_key(RECORD)] == pytest.approx(
        real() + ahead - 30, abs=5
    )


def test_failed_data_check_is_not_cached(unit, monkeypatch, tmp_path):
    """The data counts as neither intact nor damaged, so it is left alone."""
    monkeypatch.setattr(local_state.DATA_CHECK_FILE, "path", tmp_path / "examined")
    corrupt = ExitReason(FailureKind.CORRUPT, "its database is corrupt")

    def hindered(*_: object) -> bool:
        raise errors.ToolError("no memory")

    monkeypatch.setattr(exit_reason, "read_last_failure", lambda: corrupt)
    monkeypatch.setattr(integrity, "confirm_failure", hindered)
    found = observe._diagnose_failure(unit, Etcd(Service.FAILED, MEMBERS))
    assert found is not None and not found.blames_data and found.message.endswith("no memory")
    monkeypatch.setattr(integrity, "confirm_failure", lambda *_: True)
    assert observe._diagnose_failure(unit, Etcd(Service.FAILED, MEMBERS)) == corrupt


def test_old_data_check_cache_is_ignored(unit, monkeypatch, tmp_path):
    """An earlier revision may only have lacked the memory to read the data."""
    corrupt = ExitReason(FailureKind.CORRUPT, "its database is corrupt")
    monkeypatch.setattr(
        local_state.DATA_CHECK_FILE, "path", tmp_path / local_state.DATA_CHECK_FILE.path.name
    )
    fingerprint = integrity.data_fingerprint(unit.root.etcd_dir)
    looked = f"{corrupt} {[member.id for member in MEMBERS]} {fingerprint}"
    (tmp_path / "examined").write_text(f"{looked}\nbroken")
    monkeypatch.setattr(exit_reason, "read_last_failure", lambda: corrupt)
    monkeypatch.setattr(integrity, "confirm_failure", lambda *_: False)
    found = observe._diagnose_failure(unit, Etcd(Service.FAILED, MEMBERS))
    assert found is not None and not found.blames_data


@pytest.mark.parametrize("source", [generation.Source.PREVIOUS, generation.Source.NEW])
def test_retained_data_is_reported_as_available_for_rollback(unit, monkeypatch, source):
    answered(monkeypatch, None)
    record = Generation(3, "one", source, INITIAL_MEMBERS)
    unit.peers.record = record
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: Disk(retained=("one",)))
    build_view(unit)
    back = source is generation.Source.PREVIOUS
    assert unit.peers.published.disk.prepared == ("one" if back else None)


@pytest.mark.parametrize(
    ("holder", "restarts", "looks"),
    [("etcd/1", 7, False), ("etcd/0", None, False), ("etcd/0", 6, False), ("etcd/0", 7, True)],
)
def test_peers_are_checked_only_after_restart_under_current_lock(unit, holder, restarts, looks):
    unit.peers.granted = RestartLock(holder, 7)
    if restarts:
        unit.local_state.update_counters(restarted=restarts)
    fake_unit.executor(unit).do(steps.ReleaseLock())
    assert observe._restarted_under_lock(unit) is looks
