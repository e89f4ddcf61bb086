"""Detecting diverged and hung members of a real cluster."""

import concurrent.futures
import threading

import member_faults
import pytest
from keeper_settings import build_inputs

from backup import create, worker
from cluster.model import view
from cluster.model.unit_record import Fault
from cluster.model.view import Alarm
from etcd.admin import hash_check
from etcd.admin import health as admin_health
from etcd.faults import check_reports, consistency, fault_reports
from keeper import watchdog
from support import memory_store

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _reports(tmp_path, monkeypatch):
    monkeypatch.setattr(fault_reports.STALL, "path", tmp_path / "stall.json")
    monkeypatch.setattr(fault_reports.DATA, "path", tmp_path / "divergence.json")
    monkeypatch.setattr(check_reports.FILE, "path", tmp_path / "data-check.json")


def check_data(cluster, node) -> Fault:
    """Run the data watchdog of a node once, and return what it reports."""
    status = cluster.folder / "status.json"
    watchdog.DataWatchdog(lambda: None, status).check(build_inputs(cluster, node))
    return fault_reports.DATA.read().fault


def back_up(cluster, node):
    """Take a backup on the unit of a node, as its keeper would."""
    urls = tuple(dict.fromkeys([node.client_url, *(each.client_url for each in cluster.nodes)]))
    reach = worker.Cluster(urls, node.client_url, cluster.tls)
    with reach.client() as online:
        return create.create_backup(
            online,
            reach,
            memory_store.folder(memory_store.Store()),
            cluster.folder / "work",
            create.Origin("etcd/0", cluster.folder),
            pace=1e9,
            lock=cluster.folder / "lock",
        )


def test_member_that_skipped_raft_entries_is_detected_and_not_backed_up(cluster):
    cluster.bootstrap(3)
    odd = member_faults.follower(cluster)
    good = next(node for node in cluster.nodes if node is not odd)
    member_faults.skip_entries(cluster, odd)
    online = cluster.client(good)

    health = admin_health.check_health(online)
    assert not health.healthy
    assert health.to_results()["consistency"] == "different"
    assert [m.name for m in health.members if m.diverged] == [odd.name]
    assert back_up(cluster, odd).revision == online.revision()
    assert check_data(cluster, good) is Fault.NONE
    assert check_data(cluster, odd) is Fault.DIVERGED

    # After a compaction, etcd arms an alarm that names no member.
    online.compact(online.revision())
    online.arm(view.UNATTRIBUTED_CORRUPT)
    (wrong,) = hash_check.identify_corrupt_members(online)
    assert wrong.name == odd.name
    assert online.alarms() == (Alarm(wrong.id, "CORRUPT"),)


def test_damaged_value_is_found_by_hash(cluster, monkeypatch):
    cluster.bootstrap(3)
    online = cluster.client()
    revision = online.put("kept", member_faults.VALUE)
    assert admin_health.check_health(online).to_results()["consistency"] == "same-hash"
    odd, good, _ = cluster.nodes
    member_faults.corrupt_value(cluster, odd)

    health = admin_health.check_health(online)
    assert [e.endpoint for e in health.endpoints if not e.healthy] == [odd.client_url]
    expected = consistency.check_member(online, odd.client_url, revision).hash
    assert expected == online.hash_kv(good.client_url, revision)
    assert expected != online.hash_kv(odd.client_url, revision)
    monkeypatch.setattr(watchdog, "choose_hash_interval", lambda *_: 0.0)
    assert check_data(cluster, good) is Fault.NONE
    assert check_data(cluster, odd) is Fault.DIVERGED


def test_neither_member_is_marked_diverged_when_only_two_differ(cluster):
    cluster.bootstrap(3)
    odd = member_faults.follower(cluster)
    member_faults.skip_entries(cluster, odd)
    member_faults.follower(cluster, but=odd).stop()

    membership = cluster.client().observe()
    assert membership.disputed
    assert not any(member.diverged for member in membership.members)
    with pytest.raises(consistency.DivergedError):
        back_up(cluster, odd)


def test_concurrent_writes_are_not_mistaken_for_divergence(cluster):
    cluster.bootstrap(3)
    stop = threading.Event()

    def write(online) -> None:
        while not stop.is_set():
            online.put("key", b"value")

    online = cluster.client(timeout=30)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, cluster.client(n, timeout=30)) for n in cluster.nodes]
        try:
            results = [admin_health.check_health(online).consistency for _ in range(10)]
        finally:
            stop.set()
    assert [writer.exception() for writer in writers] == [None] * 3
    assert set(results) == {"same-hash"}


def test_member_with_blocked_log_output_is_diagnosed_as_hung(cluster, monkeypatch):
    cluster.bootstrap(3)
    node = member_faults.follower(cluster)
    woken = []
    dog = watchdog.StallWatchdog(lambda: woken.append(True))
    # This test runs without systemd.
    monkeypatch.setattr(fault_reports, "ready_pid", lambda: node.process.pid)
    with member_faults.blocked_log(cluster, node):
        online = cluster.client(*(each for each in cluster.nodes if each is not node))
        assert online.status(node.client_url).leader, (
            "the hung member must still respond to a status request"
        )
        health = admin_health.check_health(online)
        assert [(m.name, m.stalled) for m in health.members if not m.healthy] == [
            (node.name, True)
        ]
        assert health.reason("healthy") == "degraded"
        dog.check(build_inputs(cluster, node))
        assert not woken
        dog.check(build_inputs(cluster, node))
        assert woken
        assert fault_reports.current_stall() is Fault.HUNG
    node.start()
    cluster.await_healthy()
    dog.check(build_inputs(cluster, node))
    assert not fault_reports.STALL.exists()
