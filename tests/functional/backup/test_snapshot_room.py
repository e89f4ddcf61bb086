"""A rate-limited snapshot of a real member does not make that member run out of room."""

import concurrent.futures
import time

import backup_parts as parts
import pytest

from backup import create, worker
from etcd import proto
from etcd.client import metrics
from etcd.faults import copy_hashes
from machine import files, waiting
from support import memory_store

pytestmark = pytest.mark.slow
MIB = 1 << 20
QUOTA = 12 * MIB
SLOW = MIB / 4  # bytes per second


@pytest.fixture
def member(tmp_path, authority):
    (made,) = parts.cluster(
        tmp_path, authority, quota_bytes=QUOTA, heartbeat_ms=50, election_ms=500
    )
    yield made
    made.stop()


@pytest.fixture
def online(member):
    with member.client(timeout=30.0) as client:
        yield client


def fill(online, size: float) -> None:
    """Mix live keys with history, so that a compaction must copy every page."""
    while online.status().db_in_use < size:
        batch = online.revision()
        keys = (b"%d/%d" % (n, batch if n % 4 else 0) for n in range(128))
        puts = [proto.PutRequest(key=key, value=bytes(700)) for key in keys]
        request = proto.TxnRequest(success=[proto.RequestOp(request_put=put) for put in puts])
        online.transport.call("KV/Txn", request)
        time.sleep(0.05)  # The size changes only when etcd commits.
    time.sleep(0.3)


def back_up(member, folder, pace=SLOW):
    cluster = worker.Cluster((member.endpoint,), member.endpoint, member.config.server_tls)
    catalog, origin = memory_store.folder(memory_store.Store()), create.Origin("etcd/0", folder)
    with cluster.client() as client:
        return create.create_backup(
            client, cluster, catalog, folder / "work", origin, pace, lock=folder / "lock"
        )


def hash_member(member, _folder=None):
    with member.client(timeout=30.0) as client:
        return copy_hashes.hash_copies(client, client.observe().members, client.revision())


def count_snapshots(online) -> float:
    page = online.metrics(online.endpoints[0])
    return metrics.total(page, "grpc_server_started_total", '"Snapshot"')


@pytest.mark.parametrize("work", [back_up, hash_member])
def test_snapshot_of_nearly_full_member_speeds_up(member, online, tmp_path, monkeypatch, work):
    monkeypatch.setattr(copy_hashes, "READ_RATE", SLOW)
    fill(online, 0.81 * QUOTA)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(work, member, tmp_path)
        assert waiting.wait_until(lambda: count_snapshots(online), 60)
        concurrent.futures.wait([running], 15)
        online.compact(online.revision(), physical=True)
        running.result()
    online.put("after", "1")
    assert not online.alarms()


def test_cancelled_backup_is_taken_again(member, online, tmp_path):
    fill(online, 0.77 * QUOTA)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(back_up, member, tmp_path)
        assert waiting.wait_until(lambda: count_snapshots(online), 60)
        time.sleep(1)
        revision = online.put("large", bytes(1500 << 10))
        assert running.result().revision == revision
    assert count_snapshots(online) == 2 and not online.alarms()


def test_snapshot_keeps_its_rate_while_there_is_room(member, online, monkeypatch):
    monkeypatch.setattr(copy_hashes, "READ_RATE", MIB)
    fill(online, 3 * MIB)
    began = time.monotonic()
    hash_member(member)
    assert time.monotonic() - began > 2.5


def test_backup_needs_space_for_only_one_copy(member, online, tmp_path, monkeypatch):
    fill(online, 3 * MIB)
    monkeypatch.setattr(files, "SPACE_MARGIN", MIB // 4)
    disk = online.status().db_size + MIB
    monkeypatch.setattr(files, "free_bytes", lambda path: disk - files.used_bytes(path))
    assert not back_up(member, tmp_path, pace=0).compression
