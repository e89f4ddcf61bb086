"""Routine work hashes copies, and never asks a serving member to scan its database."""

import os
import random

import member_faults
import pytest

from backup import verify, worker
from cluster.maintenance import blocking
from cluster.model.unit_record import Fault
from cluster.model.view import Alarm
from etcd.admin import blocking_calls, health
from etcd.client import metrics
from etcd.faults import consistency, copy_hashes
from etcd.storage import bbolt
from keeper.archiver import process
from keeper.archiver.hasher import Hasher
from support import keeper_config

# etcd counts a scan here whether a client or another member asked for it.
SCANS = ("mvcc_hash", "mvcc_hash_rev", "disk_backend_defrag")


def count_scans(client) -> float:
    pages = [client.metrics(url) for url in client.endpoints]
    return sum(metrics.total(p, f"etcd_{n}_duration_seconds_count") for p in pages for n in SCANS)


def config_of(cluster, node):
    return keeper_config.build(local=node.client_url, tls=cluster.tls)


def verify_snapshot(cluster, node, path):
    """Verify a snapshot as the unit of a node would."""
    reach = worker.cluster_from_config(config_of(cluster, node).connection)
    cluster_id = cluster.client(node).status().cluster_id
    found = verify.verify_snapshot(path, cluster.folder / "verify")
    return verify.compare_hash(path, found, reach.majority_hash(cluster_id, found.revision))


def test_routine_work_finds_damage_without_a_scan(cluster):
    client = cluster.bootstrap(3).client(timeout=30)
    odd, good, _ = cluster.nodes
    revision = client.put("kept", member_faults.VALUE)
    assert health.check_health(client).consistency == "same-hash"
    member_faults.corrupt_value(cluster, odd)

    assert consistency.check_member(client, good.client_url).fault is Fault.NONE
    assert consistency.check_member(client, odd.client_url).fault is Fault.DIVERGED
    with pytest.raises(verify.VerificationError):
        verify_snapshot(cluster, odd, client.snapshot(odd.folder / "db", odd.client_url).path)
    archived = []
    reach = worker.cluster_from_config(config_of(cluster, good).connection)
    Hasher(reach, client.status().cluster_id, archived.append).step()

    assert count_scans(client) == 0
    assert archived == [client.hash_kv(good.client_url, revision)]
    assert count_scans(client) == 1


def test_hash_of_a_copy_equals_that_of_etcd(cluster):
    """Compactions leave free pages behind, and large values then reuse them in other layouts."""
    client, chance = cluster.bootstrap(1).client(timeout=30), random.Random(1)
    (member,) = client.observe().members
    for count in (2, 150, 80, 80):
        for _ in range(count):
            size = chance.choice((0, 5, 300, 4000, 70_000)) if count > 2 else 50
            revision = client.put(f"key-{chance.randrange(40)}", chance.randbytes(size))
            client.delete(f"key-{chance.randrange(160)}")
        for at in (revision - 1, revision):
            expected = client.hash_kv(member.client_urls[0], at)
            assert copy_hashes.hash_copies(client, [member], at) == ({member.id: expected}, [])
        client.compact(revision - count // 2, physical=True)
    assert copy_hashes.hash_copies(client, [member], 2)[0] == {}


def test_copy_that_was_damaged_after_it_was_sent_has_no_vote(cluster):
    client = cluster.bootstrap(1).client(timeout=30)
    client.put("kept", "sound value")
    path = client.snapshot(cluster.folder / "db").path
    staged, url = copy_hashes.Staged(path, 10.0), cluster.nodes[0].client_url
    assert consistency.check_member(client, url, staged=staged).fault is Fault.NONE
    path.write_bytes(path.read_bytes().replace(b"sound value", b"other value"))
    verdict = consistency.check_member(client, url, staged=staged)
    assert (verdict.fault, verdict.hash) == (None, None) and "its own hash" in verdict.problem


@pytest.mark.slow
def test_backup_is_compared_after_a_later_compaction(cluster):
    client = cluster.bootstrap(1).client(timeout=30)
    revisions = [client.put("key", str(number)) for number in range(5)]
    path = client.snapshot(cluster.folder / "db").path
    client.compact(revisions[3], physical=True)
    assert verify_snapshot(cluster, cluster.nodes[0], path).matched is True


@pytest.mark.slow
def test_member_with_a_damaged_page_is_outvoted(cluster):
    client, odd = cluster.bootstrap(3).client(timeout=30), cluster.nodes[0]
    for number in range(20):
        client.put(f"key-{number}", os.urandom(3000))
    client.health(odd.client_url)
    with bbolt.File(client.snapshot(odd.folder / "db", odd.client_url).path) as file:
        offset = bbolt.read_branch(file.bucket(b"key"))[0][1] * file.meta.page_size
    with (odd.data_dir / "member/snap/db").open("r+b") as database:
        database.seek(offset)
        database.write(bytes(64))
    found = client.observe()
    result = consistency.compare_hashes(client, found.comparison, found.leader)
    assert result.diverged == {client.status(odd.client_url).member_id}


def test_large_member_is_blocked_only_on_request_or_alarm(cluster, monkeypatch):
    client = cluster.bootstrap(1).client(timeout=30)
    (url,) = client.endpoints
    monkeypatch.setattr(blocking, "SMALL_DATABASE", 1)
    with pytest.raises(blocking_calls.WouldBlockError):
        blocking_calls.hash_keys(client, url)
    with pytest.raises(blocking_calls.WouldBlockError):
        blocking_calls.defragment(client, url, 30, asked=False)
    assert count_scans(client) == 0
    blocking_calls.defragment(client, url, 30, asked=True)
    client.arm(Alarm(1, "NOSPACE"))
    blocking_calls.defragment(client, url, 30, asked=False)
    assert count_scans(client) == 2


@pytest.mark.slow
def test_backlog_is_limited_by_bytes(cluster):
    client = cluster.bootstrap(1).client(timeout=30)
    count = (blocking.SMALL_DATABASE >> 20) + 4
    revisions = [client.put("key", bytes(1 << 20)) for _ in range(count)]
    client.snapshot(cluster.folder / "db")  # A snapshot makes etcd commit its pending writes.
    (cluster.folder / "current").mkdir()
    (cluster.folder / "current/etcd").symlink_to(cluster.nodes[0].data_dir)
    assert process._is_backlog_too_large(cluster.folder, revisions[0])
    assert not process._is_backlog_too_large(cluster.folder, revisions[8])
