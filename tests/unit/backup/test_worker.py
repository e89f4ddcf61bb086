"""The worker process: rate limiting, timeouts and CPU priority."""

from __future__ import annotations

import concurrent.futures
import contextlib
import os
import pathlib
import time
import types

import pytest
from msgspec import structs

from backup import verify, worker
from backup.verify import Verification, VerificationLimits
from etcd.client.snapshot_stream import _STRIDE, limit_rate
from machine import processes
from support import memory_store
from tls import pem_files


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

    def compare(*given, **_):
        compared.append(given[3](10))
        return Verification(10, 1, 1, -1, matched=None, seconds=1.0, memory=0)

    members = types.SimpleNamespace(cluster_id=7)
    online = contextlib.nullcontext(types.SimpleNamespace(status=lambda _: members))
    monkeypatch.setattr(
        worker.consistency, "check_member", lambda _, *asked: worker.MemberVerdict(hash=asked)
    )
    monkeypatch.setattr(worker.Cluster, "client", lambda _: online)
    monkeypatch.setattr(worker.os, "nice", lambda _: None)
    monkeypatch.setattr(verify, "verify_snapshot", compare)
    monkeypatch.setattr(worker, "_fetch", lambda *_: worker.fetch.Fetched(tmp_path, 1, ""))
    manifest = memory_store.add(memory_store.Store(), 0, 10, size=8 << 30, cluster_id=7)
    request = {"work": "prove", "path": str(tmp_path), "tls": ("", "", ""), "local": "here"}
    request |= {"endpoints": (), "directory": "", "manifest": manifest.to_json()}
    worker._work({**request, "limits": structs.asdict(VerificationLimits())}, lambda _: None)
    assert compared == [("here", 10)]
    assert worker.copy_hashes.estimate_timeout([manifest]) > 8192 / 3  # MiB/s on a busy host


@pytest.mark.skipif(not processes._AUTOGROUP.exists(), reason="this kernel weighs no sessions")
def test_child_session_inherits_niceness(tmp_path):
    """A thread stands in for the keeper: Linux keeps a niceness per thread."""
    seen: list[int] = []

    def inspect(child) -> None:
        """Inspect the child while it waits for its request."""
        session, deadline = pathlib.Path(f"/proc/{child.pid}/autogroup"), time.monotonic() + 60
        while session.read_text().endswith(" 0\n") and time.monotonic() < deadline:
            time.sleep(0.02)
        seen.append(int(session.read_text().split()[-1]))
        child.kill()

    nowhere = worker.Cluster((), "", pem_files.TLSFiles(tmp_path, tmp_path, tmp_path))
    with concurrent.futures.ThreadPoolExecutor(1) as keeper:
        nice = keeper.submit(os.nice, 3).result()
        keeper.submit(worker._child, {}, nowhere, 60.0, started=inspect).result()
    assert seen == [nice]
