"""When the keeper compares the hash of its member with those of the others."""

from __future__ import annotations

import os
import time

import pytest

from backup import keeper_status, worker
from cluster.model.unit_record import Fault
from cluster.model.view import Member
from etcd.client.comparison import Comparison, HashKV
from etcd.datadir.root import DataRoot
from etcd.faults import check_reports, fault_reports
from etcd.faults.consistency import MemberVerdict
from etcd.server import hiding, service
from keeper import watchdog
from keeper.archiver import hasher
from keeper.backups import shared_checks
from machine import procfs
from support import keeper_config, memory_store, state_files
from support.any_record import replace

SIZE = 2 << 30
MEMBERS = Comparison(tuple(Member(n, f"etcd-{n}", (), (), size=SIZE) for n in range(3)), {})


@pytest.fixture
def now(monkeypatch, tmp_path) -> list[float]:
    clock = [1e9]
    monkeypatch.setattr(time, "time", lambda: clock[0])
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(fault_reports.DATA, "path", tmp_path / "divergence")
    monkeypatch.setattr(service, "UNCHECKED_CONFIG", tmp_path / "unchecked")
    monkeypatch.setattr(check_reports.FILE, "path", tmp_path / "report")
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status")
    state_files.redirect(monkeypatch, tmp_path, shared_checks.FILE)
    return clock


def start_keeper(tmp_path) -> watchdog.DataWatchdog:
    return watchdog.DataWatchdog(lambda: None, status=tmp_path / "status")


def share_backup(at: float, revision: int = 5, **changes) -> None:
    found = {"cluster_hash": HashKV(9, -1, revision), "confirmed_members": ("0", "1"), **changes}
    manifest = memory_store.add(memory_store.Store(), 0, revision, cluster_id=7)
    shared_checks.write(keeper_status.FILE.path, [(replace(manifest, **found), at)])


@pytest.mark.parametrize(("size", "hours"), [(1 << 20, 1 / 6), (1 << 30, 6), (64 << 30, 24)])
def test_interval_grows_with_size_up_to_a_day(size, hours):
    assert watchdog.choose_hash_interval(size) / 3600 == pytest.approx(hours, rel=0.01)


def test_keeper_restart_does_not_postpone_comparison(tmp_path, now):
    for due in (False, False, True):
        assert start_keeper(tmp_path)._hash_due(MEMBERS, 0) is due
        now[0] += 0.6 * watchdog.choose_hash_interval(SIZE)


def test_unchecked_start_is_compared_until_confirmed(tmp_path, now, monkeypatch):
    dog, faults = start_keeper(tmp_path), iter((None, Fault.NONE))
    monkeypatch.setattr(worker, "check_member", lambda *_, **__: MemberVerdict(next(faults)))
    now[0] += 5
    service.UNCHECKED_CONFIG.touch()
    os.utime(service.UNCHECKED_CONFIG, (now[0], now[0]))
    share_backup(now[0])  # Another unit's clock cannot show that its backup followed the start.
    for _ in range(2):
        assert dog._hash_due(MEMBERS, 0)
        dog._compare_hashes(
            keeper_config.build().connection, keeper_config.build().workspace, MEMBERS, 7
        )
        assert not dog._hash_due(MEMBERS, 0)
        now[0] += 61
    assert not dog._hash_due(MEMBERS, 0)


def test_backup_postpones_only_its_members_by_one_interval(tmp_path, now):
    dog, interval = start_keeper(tmp_path), watchdog.choose_hash_interval(SIZE)
    share_backup(now[0] + 100)
    now[0] += interval + 99
    assert [dog._hash_due(MEMBERS, n) for n in range(3)] == [False, False, True]
    now[0] += 2
    assert dog._hash_due(MEMBERS, 0)


def test_reboot_is_followed_by_a_comparison(tmp_path, now, monkeypatch):
    start_keeper(tmp_path)
    now[0] += 5
    monkeypatch.setattr(procfs, "boot_id", lambda: "another")
    assert start_keeper(tmp_path)._hash_due(MEMBERS, 0)


def test_copy_is_checked_only_when_all_voters_are_equal(tmp_path, now, monkeypatch):
    dog, root = start_keeper(tmp_path), DataRoot(tmp_path)
    root.current.mkdir()
    page = 'etcd_network_snapshot_receive_success{From="1"} 1'
    dog._copy.notice_transfer(root, page)
    assert not dog._copy_check_due(root, replace(MEMBERS, revisions={0: 5, 1: 5}))
    running = replace(MEMBERS, revisions={0: 5, 1: 5, 2: 5})
    verdicts = (MemberVerdict(Fault.NONE, confirmed=ids) for ids in ((0, 1), (0, 1, 2)))
    monkeypatch.setattr(worker, "check_member", lambda *_, **__: next(verdicts))
    for _ in range(2):
        assert dog._copy_check_due(root, running)
        dog._compare_hashes(
            keeper_config.build(folder=tmp_path).connection,
            keeper_config.build(folder=tmp_path).workspace,
            running,
            7,
            with_all=True,
        )
        assert not dog._copy_check_due(root, running)
        now[0] += 61
    dog._copy.notice_transfer(root, page)
    assert not root.is_unchecked_copy()


@pytest.mark.parametrize("hidden", ["own", "other", None])
def test_comparison_waits_for_a_round_of_defragmentations(tmp_path, now, hidden, monkeypatch):
    dog = start_keeper(tmp_path)
    now[0] += watchdog.choose_hash_interval(SIZE)
    monkeypatch.setattr(hiding, "was_used", lambda: True)
    other = replace(MEMBERS.voters[1], defragmenting=hidden == "other")
    dog._give_way_to_defrag([other], was_serving=hidden != "own")
    for due in (hidden is None, True):
        now[0] += 40
        dog._give_way_to_defrag(MEMBERS.voters, was_serving=True)
        assert dog._hash_due(MEMBERS, 0) is due


def test_wrong_clock_postpones_nothing(tmp_path, now):
    dog = start_keeper(tmp_path)
    share_backup(now[0])
    now[0] -= 1e6
    dog._hash_due(MEMBERS, 0)
    now[0] += 1
    assert dog._hash_due(MEMBERS, 0)


def test_member_that_differed_in_a_backup_is_checked_at_once(tmp_path, now):
    dog = start_keeper(tmp_path)
    now[0] += 5
    share_backup(now[0], differing_members=("2",))
    assert [dog._hash_due(MEMBERS, n) for n in range(3)] == [False, False, True]


@pytest.mark.parametrize(
    ("hours", "changes", "shared", "reads"),
    [
        (1, {}, 6, 0),
        (24, {}, 1, 5),
        (1, {"cluster_id": 8}, 0, 6),
        (1, {"confirmed_members": ()}, 0, 6),
    ],
)
def test_archiver_reads_only_without_a_recent_hash(now, hours, changes, shared, reads):
    recorded, own = [], []
    task = hasher.Hasher(None, 7, recorded.append)
    task._hash_member = lambda: own.append(now[0]) or hasher.INTERVAL
    for minute in range(360):
        if not minute % (60 * hours):
            share_backup(now[0], minute + 2, **changes)
        now[0] += task.step()
    assert (len(recorded), len(own)) == (shared, reads)
