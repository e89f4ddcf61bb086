"""Telling a hung member from a slow or busy one."""

from __future__ import annotations

import os
import time
import types

import pytest

from cluster.model.unit_record import Fault
from etcd.faults import fault_reports, stall
from support.any_record import replace

OLDER = stall.StallSample(at=100.0, applied=50, syncs=((1.0, 100.0), (1.0, 100.0)))


@pytest.mark.parametrize(
    ("changes", "stalled_for", "expected"),
    [
        ({}, 10, Fault.HUNG),
        ({"syncs": ()}, 10, Fault.HUNG),
        ({"syncs": ((9.0, 4000.0), (1.0, 100.0))}, 10, Fault.HUNG),
        ({"syncs": ((9.0, 104.0), (1.0, 100.0))}, 10, Fault.SLOW_DISK),
        ({"syncs": ((1.0, 100.0), (9.0, 101.0))}, 10, Fault.SLOW_DISK),
        ({"syncs": (), "size": 2 << 30}, 120, Fault.HUNG),
        ({"size": 2 << 30}, 53, Fault.HUNG),
        ({"applied": 51}, 10, Fault.BUSY),
        ({"working": True}, 10, Fault.BUSY),
        ({"working": True}, 700, Fault.HUNG),
        ({"working": True, "size": 8 << 30}, 700, Fault.BUSY),
        ({"receiving": True}, 7000, Fault.BUSY),
    ],
)
def test_diagnosis_distinguishes_hung_from_busy_or_slow(changes, stalled_for, expected):
    newer = replace(OLDER, at=110.0, **changes)
    assert stall.diagnose(OLDER, newer, stalled_for) is expected


@pytest.mark.parametrize("working", [True, False])
def test_sample_reads_metrics(working):
    page = (
        "etcd_disk_wal_fsync_duration_seconds_sum 5.0555e-05\n"
        "etcd_disk_wal_fsync_duration_seconds_count 14\n"
        f"etcd_disk_defrag_inflight {working:d}\n"
    )
    sample = stall.take_sample(types.SimpleNamespace(metrics=lambda _: page), "url", None)
    assert (sample.syncs[0], sample.working) == ((5.0555e-05, 14), working)


@pytest.mark.parametrize(
    ("pid", "age", "in_disk_wait", "expected"),
    [
        (7, 0, False, Fault.HUNG),
        (7, 0, True, Fault.SLOW_DISK),
        (8, 0, False, Fault.NONE),
        (7, 31, False, Fault.NONE),
    ],
)
def test_outdated_stall_report_is_ignored(tmp_path, monkeypatch, pid, age, in_disk_wait, expected):
    monkeypatch.setattr(fault_reports.STALL, "path", tmp_path / "stall.json")
    monkeypatch.setattr(fault_reports, "ready_pid", lambda: 7)
    monkeypatch.setattr(stall, "waits_for_disk", lambda _: in_disk_wait)
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)
    report = fault_reports.FaultReport(Fault.HUNG, pid=pid, at=1000.0 - age)
    fault_reports.write(fault_reports.STALL, report)
    assert fault_reports.current_stall() is expected


def test_running_process_is_not_reported_as_waiting_for_disk():
    assert not stall.waits_for_disk(os.getpid())
