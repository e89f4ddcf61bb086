"""A restore from a copied data directory includes the writes that only its WAL has."""

import contextlib
import os
import select
import shutil
import signal
import socket
import subprocess
import urllib.parse

import etcd_cluster
import pytest

import errors
from backup import verify
from backup.restore import snapshot_file
from cluster.model.view import Alarm
from etcd.offline import salvage
from etcd.server import service
from etcd.storage import wal
from functional import minors

KEYS = 30
DATABASE = "member/snap/db"


def crash(cluster, members=1, more=lambda _: None, **options):
    """Return the data of a killed member whose database file has only the first key."""
    online = cluster.bootstrap(members, **options).client(cluster.nodes[0])
    online.put("key-0", "value-0")
    old = online.snapshot(cluster.folder / "old.db").path.read_bytes()[:-32]
    for number in range(1, KEYS):
        online.put(f"key-{number}", f"value-{number}")
    more(online)
    for node in cluster.nodes:
        node.stop(signal.SIGKILL)
    data_dir = cluster.nodes[0].data_dir
    shutil.move(data_dir / DATABASE, cluster.folder / "last.db")
    (data_dir / DATABASE).write_bytes(old)
    return data_dir


def read(path, tmp_path):
    copy = snapshot_file.copy_database(path, tmp_path / "work")
    return snapshot_file.verify(copy, allow_missing_hash=False)


def values(file, tmp_path):
    with verify.serve_snapshot(file.copy.path, tmp_path / "served") as client:
        return {entry.key.decode(): entry.value.decode() for entry in client.iter_prefix("key-")}


def written(count=KEYS):
    return {f"key-{number}": f"value-{number}" for number in range(count)}


def test_restore_from_data_directory_includes_every_write(cluster, tmp_path):
    data_dir = crash(cluster)
    shutil.copy(data_dir / DATABASE, data_dir / f"{DATABASE}.tmp.123456")
    file = read(data_dir, tmp_path)
    assert (file.info.revision, file.warning, file.copy.name) == (KEYS + 1, "", DATABASE)
    assert f"revisions 3 to {KEYS + 1}" in file.note
    assert values(file, tmp_path) == written()


@pytest.mark.slow
def test_every_archive_format_restores_the_same_data(cluster, tmp_path):
    data_dir = crash(cluster)
    shutil.copy(data_dir / DATABASE, data_dir / f"{DATABASE}.tmp.123456")
    command = ["tar", "-C", data_dir, "--sparse", "-czf", tmp_path / "log-first.tgz"]
    subprocess.run([*command, "member/wal", "member/snap"], check=True)
    archive = shutil.make_archive(str(tmp_path / "all"), "zip", data_dir.parent, data_dir.name)
    paths = (data_dir / "member", tmp_path / "log-first.tgz", tmp_path / archive)
    found = [read(path, tmp_path) for path in paths]
    assert [(file.info.revision, file.warning) for file in found] == [(KEYS + 1, "")] * 3
    assert len({file.fingerprint for file in found}) == 1


@pytest.mark.slow
def test_old_peers_are_never_contacted(cluster, tmp_path):
    data_dir = crash(cluster, members=3, snapshot_count=1000)
    with contextlib.ExitStack() as stack:
        ports = [urllib.parse.urlsplit(node.peer_url).port for node in cluster.nodes]
        peers = [stack.enter_context(socket.create_server(("127.0.0.1", p))) for p in ports]
        file = read(data_dir, tmp_path)
        recovered = salvage.salvage(data_dir, tmp_path / "recovered")
        assert select.select(peers, [], [], 0)[0] == []
    assert file.info.revision == recovered.revision == KEYS + 1


@pytest.mark.slow
def test_users_leases_and_alarms_in_wal_are_restored(cluster, tmp_path):
    def more(online):
        cluster.etcdctl("user", "add", "root:secret")
        cluster.etcdctl("role", "add", "root")
        cluster.etcdctl("user", "grant-role", "root", "root")
        cluster.etcdctl("auth", "enable")
        online.put("key-leased", "x", lease=online.grant(600))
        online.compact(online.delete("key-0"))
        online.arm(Alarm(1, "NOSPACE"))

    file = read(crash(cluster, more=more), tmp_path)
    assert (file.info.revision, file.info.extra_state) == (KEYS + 3, "authentication,alarms")
    assert values(file, tmp_path).keys() == written().keys() - {"key-0"} | {"key-leased"}


@pytest.mark.slow
def test_wal_is_replayed_despite_authentication_and_corrupt_alarm(cluster, tmp_path):
    def more(online):
        cluster.etcdctl("user", "add", "root:secret")
        cluster.etcdctl("role", "add", "root")
        cluster.etcdctl("user", "grant-role", "root", "root")
        cluster.etcdctl("auth", "enable")
        online.snapshot(tmp_path / "with-users.db")
        online.put("key-late", "x")
        online.arm(Alarm(1, "CORRUPT"))

    data_dir = crash(cluster, more=more)
    (data_dir / DATABASE).write_bytes((tmp_path / "with-users.db").read_bytes()[:-32])
    file = read(data_dir, tmp_path)
    assert (file.info.revision, file.info.auth_enabled) == (KEYS + 2, True)


@pytest.mark.slow
@pytest.mark.parametrize("minor", [4, 5])
def test_data_from_older_minor_version_is_restored_and_newer_is_rejected(
    cluster, tmp_path, monkeypatch, minor
):
    older = minors.BUILD / f"etcd-3.{minor}"
    if service.version()[1] <= minor or not (older / "etcd").exists():
        pytest.skip(f"this needs etcd 3.{minor} and a later release")
    newer_data = crash(cluster)
    with monkeypatch.context() as patch:
        patch.setattr(service, "INSTALLED", older)
        with pytest.raises(errors.SnapshotError, match="was taken from etcd"):
            read(newer_data, tmp_path)
        with contextlib.closing(etcd_cluster.Cluster(tmp_path / "older")) as old_cluster:
            older_data = crash(old_cluster)
    assert values(read(older_data, tmp_path), tmp_path) == written()


@pytest.mark.slow
def test_warning_for_incomplete_wal_says_which_writes_are_lost(cluster, tmp_path):
    data_dir = crash(cluster)
    (log,) = wal.log_files(data_dir)
    with log.open("r+b") as file:
        damaged = file.read(1 << 20).index(b"value-20")
        os.pwrite(file.fileno(), b"XXXXX", damaged)
    assert read(data_dir, tmp_path).lacks_entries
    os.truncate(log, damaged)
    torn = read(data_dir, tmp_path)
    assert "after revision 21 are lost" in torn.warning and not torn.lacks_entries
    assert values(torn, tmp_path) == written(20)

    log.unlink()
    missing = read(data_dir, tmp_path)
    assert missing.info.revision == 2 and "after revision 2 are lost" in missing.warning
    with pytest.raises(errors.DataError):
        salvage.salvage(data_dir, tmp_path / "recovered")
    assert salvage.salvage(data_dir, tmp_path / "recovered", allow_damaged_log=True).revision == 2


@pytest.mark.slow
def test_newer_database_received_from_raft_leader_is_used(cluster, tmp_path):
    data_dir = crash(cluster, more=lambda online: online.snapshot(tmp_path / "commits.db"))
    shutil.move(tmp_path / "last.db", data_dir / "member" / "snap" / f"{99:016x}.snap.db")
    shutil.rmtree(data_dir / "member" / "wal")
    assert read(data_dir, tmp_path).info.revision == KEYS + 1
