"""The last backup of a cluster whose units are all removed, with real etcd and rclone."""

from __future__ import annotations

import logging
import pathlib
import time

import backup_parts as parts
import pytest

from backup import create, worker
from backup.admin.operations import Operations
from backup.remote import rclone
from etcd.admin import lease_locks
from hook.backups.last_backup import LastBackup

pytestmark = pytest.mark.slow
ORIGIN = create.Origin("etcd/0", pathlib.Path("/nonexistent"))
LIMIT = 120.0


@pytest.fixture
def build(tmp_path):
    def operations(member, remote) -> Operations:
        cluster = worker.Cluster((member.endpoint,), member.endpoint, member.config.server_tls)
        return Operations(remote, "folder", ORIGIN, tmp_path / "work", cluster)

    return operations


def put(member) -> int:
    with member.client() as client:
        return client.put("key", "value")


def revisions(operations: Operations) -> list[int]:
    return [each.revision for each in operations.recovery_points().listing.manifests]


def warnings(caplog) -> list[logging.LogRecord]:
    return [each for each in caplog.records if each.levelno >= logging.WARNING]


def test_backup_is_taken_only_after_a_change(etcd, local, build, caplog):
    operations, first = build(etcd, local), put(etcd)
    for _ in range(2):
        LastBackup(operations).run(LIMIT)
        assert revisions(operations) == [first]
    second = put(etcd)
    LastBackup(operations).run(LIMIT, verify=True)
    assert revisions(operations) == [second, first]
    assert operations.find("proven")[1].revision == second
    assert not warnings(caplog)


def test_writes_during_the_backup_are_reported(etcd, local, build, caplog, monkeypatch):
    original = create.create_backup

    def create_and_write(*args, **kwargs):
        taken = original(*args, **kwargs)
        put(etcd), put(etcd)
        return taken

    monkeypatch.setattr(create, "create_backup", create_and_write)
    operations = build(etcd, local)
    LastBackup(operations).run(LIMIT)
    assert [each.args for each in warnings(caplog)] == [(operations.find("latest")[1].id, 2)]


@pytest.mark.parametrize(("fault", "limit"), [("mute", 2.0), ("refuse", 10.0)])
def test_failing_remote_delays_the_removal_only_until_the_limit(
    etcd, s3_server, bucket, proxy, build, caplog, fault, limit
):
    proxy.fault = fault
    remote = rclone.Remote(parts.s3_settings(bucket, proxy.port, s3_server.ca))
    began = time.monotonic()
    LastBackup(build(etcd, remote)).run(limit)
    assert time.monotonic() - began < limit + 5
    assert len(warnings(caplog)) == 1
    with etcd.client() as client, lease_locks.acquire(client, lease_locks.LAST_BACKUP) as free:
        assert free


def test_unit_waits_while_another_takes_the_backup(etcd, local, build, caplog):
    operations = build(etcd, local)
    with etcd.client() as client, lease_locks.acquire(client, lease_locks.LAST_BACKUP):
        LastBackup(operations).run(2.0)
    assert revisions(operations) == [] and len(warnings(caplog)) == 1


def test_unit_without_quorum_warns_only_of_missing_revisions(
    tmp_path, authority, local, build, caplog
):
    first, second = parts.cluster(tmp_path, authority, 2, heartbeat_ms=100, election_ms=1000)
    try:
        older = build(first, local).create(print)
        put(first)
        LastBackup(build(first, local)).run(LIMIT)
        first.stop()
        operations = build(second, local)
        LastBackup(operations).run(LIMIT)
        assert not warnings(caplog)

        operations.delete("latest")
        LastBackup(operations).run(LIMIT)
        assert warnings(caplog)[-1].args == (older.id, 1)
    finally:
        first.stop()
        second.stop()
