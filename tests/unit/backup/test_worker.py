"""The worker process: rate limiting, timeouts and CPU priority."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import itertools
import os
import pathlib
import signal
import subprocess
import time
import types

import pytest

from backup import verify, worker
from etcd.client.snapshot_stream import _STRIDE, limit_rate
from machine import processes, waiting, writeback
from support import keeper_config, memory_store


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: now.append(now[0] + seconds))
    return now


def test_stream_pauses_to_keep_its_rate(clock):
    progress = limit_rate(_STRIDE / 0.1)
    for done in (1000, _STRIDE, _STRIDE + 1000):
        clock[0] += 0.01
        progress(done)
    assert clock[1:] == [pytest.approx(0.1)]


def test_stream_does_not_burst_after_a_stall(clock):
    progress = limit_rate(_STRIDE / 0.1)
    clock[0] = 20.0
    progress(_STRIDE)
    clock[0] = 20.04
    progress(2 * _STRIDE)
    assert clock[1:] == [pytest.approx(20.0), pytest.approx(20.1)]


def test_backup_without_a_recorded_hash_is_compared_with_the_members(tmp_path, monkeypatch):
    compared = []

    def compare(_, found, live, __):
        compared.append(live)
        return found

    members = types.SimpleNamespace(cluster_id=7)
    online = contextlib.nullcontext(types.SimpleNamespace(status=lambda _: members))
    monkeypatch.setattr(
        worker.consistency, "check_member", lambda _, *asked: worker.MemberVerdict(hash=asked)
    )
    monkeypatch.setattr(worker.Cluster, "client", lambda _: online)
    monkeypatch.setattr(worker.os, "nice", lambda _: None)
    monkeypatch.setattr(verify, "compare_hash", compare)
    monkeypatch.setattr(verify, "verify_snapshot", lambda *_, **__: None)
    monkeypatch.setattr(worker, "_run", lambda work, *_, **__: work())
    monkeypatch.setattr(worker, "_fetch", lambda *_: worker.fetch.Fetched(tmp_path))
    manifest = memory_store.add(memory_store.Store(), 0, 10, size=8 << 30, cluster_id=7)
    config = keeper_config.build(folder=tmp_path)
    worker.verify_backup(config, manifest)
    assert compared == [(config.connection.local, 10)]
    assert worker.copy_hashes.estimate_timeout([manifest]) > 8192 / 3  # MiB/s on a busy host


@pytest.mark.skipif(not processes._AUTOGROUP.exists(), reason="this kernel weighs no sessions")
def test_child_session_inherits_niceness(tmp_path):
    """A thread stands in for the keeper: Linux keeps a niceness per thread."""
    with concurrent.futures.ThreadPoolExecutor(1) as keeper:
        nice = keeper.submit(os.nice, 3).result()
        session = keeper.submit(worker._run, processes._AUTOGROUP.read_text, 60.0).result()
    assert int(session.split()[-1]) == nice


@pytest.mark.parametrize(
    ("work", "cause"),
    [
        (functools.partial(open, "/missing"), "No such file"),
        (functools.partial(signal.raise_signal, signal.SIGKILL), "killed by signal 9"),
        (functools.partial(int, "bug"), "failed"),
    ],
)
def test_failure_of_the_child_is_inconclusive(work, cause):
    with pytest.raises(verify.InconclusiveError, match=cause):
        worker._run(work, 60.0)


def test_child_is_killed_at_its_timeout(monkeypatch):
    monkeypatch.setattr(worker, "_GRACE", 0)
    with pytest.raises(verify.InconclusiveError, match="took more than"):
        worker._run(functools.partial(time.sleep, 600), 0.1)


def test_throttle_suspends_the_programs_that_the_child_starts(tmp_path, monkeypatch):
    """The program stands in for `etcdutl`, and runs until it has been seen suspended."""
    pid, seen = tmp_path / "pid", tmp_path / "seen"
    script = f"echo $$ >{pid}.new; mv {pid}.new {pid}; until [ -e {seen} ]; do sleep 0.01; done"

    def look(_):
        if pid.exists() and not seen.exists():
            status = pathlib.Path(f"/proc/{int(pid.read_text())}/status")
            if waiting.wait_until(lambda: "T (stopped)" in status.read_text(), 1, interval=0.01):
                seen.touch()

    free = itertools.count(step=-(1 << 30))
    clock = types.SimpleNamespace(monotonic=time.monotonic, sleep=look)
    monkeypatch.setattr(writeback.files, "free_bytes", lambda _: next(free))
    monkeypatch.setattr(writeback, "time", clock)
    work = functools.partial(subprocess.call, ["sh", "-c", script])
    assert worker._run(work, 1.0, throttle=writeback.Throttle(tmp_path, 1)) == 0


def test_both_verifications_are_throttled_on_the_data_disk(tmp_path, monkeypatch):
    throttles = []
    monkeypatch.setattr(writeback, "Throttle", lambda *args: args)
    monkeypatch.setattr(worker, "_run", lambda *_, throttle: throttles.append(throttle))
    manifest = memory_store.add(memory_store.Store(), 0, 10, size=500 << 20)
    config = keeper_config.build(folder=tmp_path, interval=3600.0)
    worker.verify_backup(config, manifest)
    worker.verify_archive(config, types.SimpleNamespace(cost=1), manifest)
    assert throttles == [(config.workspace.own_workdir, 32 << 20)] * 2
