"""When the keeper compares the hash of its member with those of the others."""

from __future__ import annotations

import os
import time

import pytest

from cluster.model.view import Fault, Member
from etcd.client.comparison import Comparison
from etcd.faults import fault_reports
from etcd.server import offline_defrag, service
from keeper import watchdog

SIZE = 2 << 30
MEMBERS = Comparison(tuple(Member(n, f"etcd-{n}", (), (), size=SIZE) for n in range(3)), {})


@pytest.fixture
def now(monkeypatch, tmp_path) -> list[float]:
    clock = [1e9]
    monkeypatch.setattr(time, "time", lambda: clock[0])
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(fault_reports, "DATA", tmp_path / "divergence")
    monkeypatch.setattr(service, "UNCHECKED_CONFIG", tmp_path / "unchecked")
    monkeypatch.setattr(offline_defrag, "SUCCEEDED", tmp_path / "defragmented")
    return clock


def start_keeper(tmp_path, *verdicts) -> watchdog.DataWatchdog:
    dog, results = watchdog.DataWatchdog(lambda: None, status=tmp_path / "status"), iter(verdicts)
    dog._run_hash_check = lambda _: next(results)
    return dog


@pytest.mark.parametrize(("size", "hours"), [(1 << 20, 1 / 6), (1 << 30, 6), (64 << 30, 24)])
def test_interval_grows_with_size_up_to_a_day(size, hours):
    assert watchdog.choose_hash_interval(size) / 3600 == pytest.approx(hours, rel=0.01)


def test_keeper_restart_does_not_postpone_comparison(tmp_path, now):
    for due in (False, False, True):
        assert start_keeper(tmp_path)._hash_due(MEMBERS) is due
        now[0] += 0.6 * watchdog.choose_hash_interval(SIZE)


def test_unchecked_start_is_compared_until_confirmed(tmp_path, now):
    dog = start_keeper(tmp_path, None, Fault.NONE)
    now[0] += 5
    service.UNCHECKED_CONFIG.touch()
    os.utime(service.UNCHECKED_CONFIG, (now[0], now[0]))
    for _ in range(2):
        assert dog._hash_due(MEMBERS)
        dog._compare_hashes(MEMBERS)
        assert not dog._hash_due(MEMBERS)
        now[0] += 61
    assert not dog._hash_due(MEMBERS)
