"""The keeper's task for local snapshots, with a real etcd."""

import collections
import os
import pathlib
import shutil
import tempfile
import time

import backup_parts
import pytest

import errors
from backup import schedule, worker
from backup.catalog import compression
from backup.local import policy
from backup.local.store import LocalSnapshot, LocalStore
from backup.restore import snapshot_file
from cluster.maintenance import room
from cluster.maintenance.model import Hold
from etcd.admin import lease_locks
from etcd.client import metrics, snapshot_stream
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.offline import snapshot
from keeper import host, local_snapshots
from keeper.local_snapshots import LocalSnapshots
from machine import processes
from support import keeper_config, local_store
from support.any_record import replace
from support.ports import closed_port

LONG_AGO = 1.6e9
COUNT = 5
DISK = 100 << 30


class Unit:
    """A data root and the task, on a disk with `room` bytes for snapshots and free space."""

    def __init__(self, etcd, folder) -> None:
        self.folder, self.store, self.room = folder, LocalStore(folder), DISK
        self.inputs, self.status, self.hooks = folder / "inputs", folder / "status", []
        self.config = keeper_config.build(
            local=etcd.endpoint, tls=etcd.config.server_tls, folder=folder
        )
        self.configure(remote="", local_snapshot_interval=3600.0)
        DataRoot(folder, None).create_current(Stamp("t", 1, None))
        self.host = host.KeeperHost(etcd=host.EtcdAccess(folder / "lock"))
        self.task = LocalSnapshots(
            lambda: self.hooks.append(True), self.inputs, self.status, self.host
        )

    def configure(self, **changes) -> None:
        self.config = replace(self.config, **changes)
        keeper_config.write(self.inputs, self.config)

    def hold(self, hold: Hold) -> None:
        keeper_config.write(self.inputs, self.config, hold=hold)

    def fill(self, count: int, taken_at: float = LONG_AGO) -> list[LocalSnapshot]:
        return [local_store.add(self.folder, taken_at) for _ in range(count)][::-1]

    @property
    def error(self) -> str:
        return self.task.status.local_error if self.task.status else ""

    def free(self) -> int:
        return self.room - sum(each.manifest.stored_size for each in self.store.read())

    def poll(self) -> list[LocalSnapshot]:
        self.task.poll(keeper_config.read(self.inputs))
        return self.store.read()


@pytest.fixture
def unit(etcd, tmp_path, monkeypatch) -> Unit:
    made, usage = Unit(etcd, tmp_path), shutil.disk_usage(tmp_path)._replace(total=DISK)
    monkeypatch.setattr(policy, "may_start", lambda *_: True)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=made.free()))
    return made


def test_snapshot_is_rate_limited_and_restorable(unit, etcd, tmp_path, monkeypatch):
    rates, take = [], worker.snapshot
    monkeypatch.setattr(worker, "snapshot", lambda *args: rates.append(args[3]) or take(*args))
    old = unit.fill(COUNT)
    with etcd.client() as client:

        def count_hashes() -> float:
            page = client.metrics(etcd.endpoint)
            return metrics.total(page, "grpc_server_started_total", 'grpc_method="Hash')

        revision, hashes = client.put("local", "value"), count_hashes()
        taken, *others = unit.poll()
        assert (client.revision(), count_hashes()) == (revision, hashes)
    assert others == old[:-1]
    assert rates == [schedule.rate_limits(0, 3600).read]
    copy = snapshot_file.copy_database(taken.path, tmp_path / "copy")
    info = snapshot_file.verify(copy, allow_missing_hash=False).info
    assert copy.unpacked and (info.revision, info.sha256) == (revision, taken.manifest.sha256)
    unit.configure(local_snapshot_interval=0.001)
    assert unit.poll()[0] == taken, "nothing was written, so no snapshot is replaced"


@pytest.mark.slow
def test_first_snapshot_after_a_restore_replaces_none(unit):
    old = unit.fill(COUNT, time.time())
    assert unit.poll() == old
    DataRoot(unit.folder, None).create_current(Stamp("restored", 2, None))
    assert unit.poll()[1:] == old


@pytest.mark.slow
def test_damaged_snapshot_replaces_none(unit, monkeypatch):
    def check_pages(_):
        raise errors.BadHashError("damaged")

    monkeypatch.setattr(snapshot, "check_pages", check_pages)
    assert unit.fill(COUNT) == unit.poll()
    assert unit.error == "damaged" and not unit.task.status.local_stuck


@pytest.mark.parametrize("script", ["exit 0", "head -c 100", '{real} "$@" | tr a b'])
def test_output_of_a_damaged_compressor_is_not_stored(unit, monkeypatch, script):
    which = processes.which
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:  # The tool runs unprivileged.
        tool = pathlib.Path(folder, "zstd")
        tool.write_text(f"#!/bin/sh\n{script.format(real=which('zstd'))}\n")
        tool.chmod(0o755)
        tool.parent.chmod(0o755)
        monkeypatch.setattr(processes, "which", lambda n: tool if n == "zstd" else which(n))
        assert unit.fill(COUNT) == unit.poll()
    assert "zstd wrote a damaged copy" in unit.error


def test_empty_snapshot_is_not_listed(unit):
    empty = local_store.add(unit.folder, time.time(), size=0)
    (taken,) = unit.poll()
    assert taken != empty


def test_snapshot_that_decays_on_disk_is_marked_and_replaced(unit):
    (first,) = unit.poll()
    first.path.write_bytes(bytes(first.manifest.stored_size))
    unit.task = LocalSnapshots(lambda: None, unit.inputs, unit.status, unit.host)
    replacement, decayed = unit.poll()
    assert decayed.manifest.damage and not replacement.manifest.damage


@pytest.mark.slow
def test_restart_cancels_a_snapshot(unit, monkeypatch):
    take = worker.snapshot
    monkeypatch.setattr(worker, "snapshot", lambda *args: unit.hold(Hold.RESTART) or take(*args))
    assert not unit.poll() and not unit.error
    assert not list((unit.folder / "work").iterdir())


@pytest.mark.parametrize("change", [{"remote": "remote"}, {"local_snapshot_interval": 0.0}])
def test_remote_or_option_stops_snapshots(unit, change):
    unit.configure(**change)
    assert unit.fill(2) == unit.poll()


@pytest.mark.slow
def test_snapshots_resume_if_the_remote_has_lost_its_folder(unit):
    unit.configure(remote="remote")
    status = keeper_config.healthy_status(time.time(), mismatch="missing", write_denial="gone")
    unit.status.write_text(status.to_json())
    assert len(unit.poll()) == 1


def test_no_snapshot_expires_while_an_option_is_refused(unit):
    old = unit.fill(COUNT)
    unit.configure(keeps_local_snapshots=True)
    assert unit.poll()[1:] == old
    unit.configure(remote="remote")
    unit.status.write_text(keeper_config.healthy_status(time.time()).to_json())
    assert unit.poll()[1:] == old


def test_old_snapshots_go_once_the_remote_is_verified(unit):
    unit.fill(2)
    unit.configure(remote="remote")
    unit.status.write_text(keeper_config.healthy_status(time.time()).to_json())
    assert unit.fill(1, time.time()) == unit.poll()


@pytest.mark.parametrize("hold", [Hold.RESTORE, Hold.RESTART, Hold.UPGRADE])
def test_snapshot_waits_for_an_operation(unit, hold):
    unit.hold(hold)
    assert not unit.poll() and not unit.error


def test_snapshot_waits_for_a_defragmentation(unit, etcd):
    with etcd.client() as client, lease_locks.acquire(client, lease_locks.DEFRAG):
        assert not unit.poll() and not unit.error


def test_snapshot_waits_for_another_snapshot(unit, monkeypatch):
    page = 'grpc_server_started_total{grpc_method="Snapshot"} 1\n'
    monkeypatch.setattr(Client, "metrics", lambda *_: page)
    assert not unit.poll() and not unit.error


def test_snapshot_does_not_use_the_reserve(unit):
    unit.room = room.margin(0) + 1000
    assert unit.fill(2) == unit.poll()
    assert "MiB free" in unit.error and unit.task.status.local_stuck
    unit.configure(local_snapshot_interval=0.0)
    assert unit.poll() and not unit.task.status.local_stuck


def test_snapshots_give_way_as_the_disk_fills(unit, monkeypatch):
    monkeypatch.setattr(policy, "_NEGLIGIBLE", 1)
    monkeypatch.setattr(policy, "reserve", lambda *_: room.margin(DISK) + 150)
    old = unit.fill(3, time.time())
    unit.room = room.margin(DISK) + 250
    assert unit.poll() == old[:2]
    monkeypatch.setattr(policy, "SHORTAGE_WAIT", 0.0)
    unit.hold(Hold.RESTORE)
    assert unit.poll() == old[:2], "a restore may use the reserve"
    unit.hold(Hold.NONE)
    assert unit.poll() == old[:1]


@pytest.mark.parametrize("cause", ["full disk", "age"])
def test_no_snapshot_is_deleted_during_a_restore(unit, monkeypatch, cause):
    old = unit.fill(COUNT)
    monkeypatch.setattr(policy, "_NEGLIGIBLE", 1)
    if cause == "age":
        unit.configure(remote="remote")
        unit.status.write_text(keeper_config.healthy_status(time.time()).to_json())
    else:
        unit.room = room.WAL_KEPT
    unit.hold(Hold.RESTORE)
    assert unit.poll() == old
    unit.hold(Hold.NONE)
    assert old[-1] not in unit.poll()


@pytest.mark.slow
def test_restore_that_begins_during_a_snapshot_keeps_the_oldest(unit, monkeypatch):
    old, check = unit.fill(COUNT), compression.check
    monkeypatch.setattr(
        compression, "check", lambda *args: unit.hold(Hold.RESTORE) or check(*args)
    )
    assert unit.poll()[1:] == old


def test_restore_cancels_the_compression(unit, monkeypatch):
    old = unit.fill(COUNT)
    monkeypatch.setattr(snapshot, "check_pages", lambda _: unit.hold(Hold.RESTORE))
    assert unit.poll() == old and not unit.error
    assert not list(pathlib.Path(unit.config.workspace.workdir).iterdir())


def test_compression_is_rate_limited(unit, etcd, monkeypatch):
    """Values that a client has encrypted do not shrink, so zstd writes them at full speed."""
    with etcd.client() as client:
        for number in range(8):
            client.put(f"encrypted/{number}", os.urandom(1 << 20))
    sizes = collections.defaultdict(list)
    monkeypatch.setattr(snapshot_stream, "limit_rate", lambda rate: sizes[rate].append)
    [taken] = unit.poll()
    written = [0, *sizes[32 << 20], taken.manifest.stored_size]
    assert len(written) > 8 and written == sorted(written) and written[-1] > 8 << 20


def test_last_snapshot_stays_while_the_member_is_down(unit, monkeypatch):
    monkeypatch.setattr(policy, "_NEGLIGIBLE", 1)
    old, unit.room = unit.fill(3, time.time()), 300
    unit.configure(local=f"https://127.0.0.1:{closed_port()}")
    assert unit.poll() == old[:1]


def test_small_snapshots_stay_on_a_tight_disk(unit):
    unit.room = 1200 << 20
    assert unit.fill(6, time.time()) == unit.poll()


def test_change_of_the_snapshots_triggers_one_hook(unit):
    hooks = unit.hooks
    unit.configure(local_snapshot_interval=0.0)
    assert not unit.poll() and not hooks
    (added,) = unit.fill(1)
    assert unit.poll() == unit.poll() and hooks == [True]
    added.delete()
    assert not unit.poll() and hooks == [True, True]


@pytest.mark.slow
def test_first_data_gets_a_snapshot_within_ten_minutes(unit, authority, tmp_path, monkeypatch):
    (tmp_path / "new").mkdir()
    (member,) = backup_parts.cluster(tmp_path / "new", authority)
    unit.configure(local=member.endpoint, endpoints=(member.endpoint,))
    clock, ahead = time.time, 0.0
    monkeypatch.setattr(time, "time", lambda: clock() + ahead)
    monkeypatch.setattr(local_snapshots, "_STATUS_INTERVAL", 0.0)
    try:
        assert len(unit.poll()) == 1
        for key, count in (("/etcd-charm/upgrade", 1), ("first", 2), ("second", 2)):
            with member.client() as client:
                client.put(key, "value")
            unit.poll()
            ahead += 400
            assert len(unit.poll()) == count
    finally:
        member.stop()


@pytest.mark.slow
def test_cron_expression_replaces_the_interval(unit):
    old = unit.fill(1, time.time() - 120)
    assert unit.poll() == old
    unit.configure(local_snapshot_cron="* * * * *")
    assert unit.poll()[1:] == old
