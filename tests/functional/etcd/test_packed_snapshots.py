"""Packed snapshots from a real etcd go through the real unpacker, verification and restore."""

import base64
import contextlib
import gzip
import json
import os
import pathlib
import shutil
import signal
import subprocess

import pytest

import errors
from backup.restore import snapshot_file, unpacker
from cluster.maintenance import room
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    Snapshot,
)
from commands.backups import diff_backup
from etcd.offline import snapshot
from etcd.server import config as etcd_config
from etcd.server import service
from etcd.server.config import InitialClusterState
from etcd.storage import bbolt
from hook.access import restores
from hook.context.settings import Settings
from hook.lifecycle import admin_command
from hook.restore import local_file, prepare, propose, sharing
from hook.restore.space_checks import QuotaError
from machine import processes
from support import fake_unit, snapshot_archives
from support.any_record import replace

KEYS = 40
CURRENT = Generation(1, "one", generation.Source.NEW, (), confirmed=True)


@pytest.fixture
def online(cluster):
    """A client of a running etcd whose keys have reached its database file."""
    client = cluster.bootstrap(1).client()
    for number in range(KEYS):
        client.put(f"moved/{number}", "x" * 500)
    client.snapshot(cluster.folder / "snapshot.db")  # this commits pending writes
    return client


@pytest.fixture
def node(tmp_path, online):
    return fake_unit.create(tmp_path / "unit", fake_unit.Peers(record=CURRENT), online=online)


def restored(cluster, node, path: pathlib.Path, extra_state: str = "", **options):
    """Restore a file as the leader does, start an etcd on the result, and return its client."""
    member = cluster.node(**options)
    initial_member = InitialMember(member.name.replace("-", "/"), member.peer_url)
    with local_file.verified_file(node, str(path)) as file:
        detail = propose.file_detail(node, str(path), file.info)
        detail = replace(detail, first_revision=detail.revision, extra_state=extra_state)
        proposal = Generation(2, "two", generation.Source.BACKUP, (initial_member,), detail)
        sharing.start_share(node, proposal, file.copy.path if file.copy.unpacked else None)
        local_file.keep_copy(node, file)
    prepare.prepare(node, proposal, initial_member)
    (prepared,) = node.root.prepared_dir.iterdir()
    shutil.move(prepared / "etcd", member.data_dir)
    member.start(initial=InitialClusterState.NEW, initial_cluster=proposal.initial_cluster)
    cluster.await_healthy([member])
    assert not node.download_dir.exists()
    return cluster.client(member)


@pytest.mark.parametrize("event", ["original changed", "machine crashed", "hook killed"])
def test_leader_prepares_from_whichever_copy_is_intact(node, tmp_path, event):
    path, member = tmp_path / "snapshot.db", InitialMember("etcd/0", "https://127.0.0.1:2380")
    with local_file.verified_file(node, str(path)) as file:
        detail = propose.file_detail(node, str(path), file.info)
        local_file.keep_copy(node, file)
    (damaged,) = node.download_dir.iterdir()
    if event == "original changed":
        damaged = path
    elif event == "hook killed":
        damaged = prepare._fetch(node, detail, node.download_dir, None)
    damaged.write_bytes(bytes(file.info.size))
    detail = replace(detail, first_revision=detail.revision)
    proposal = Generation(2, "two", generation.Source.BACKUP, (member,), detail)
    prepare.prepare(node, proposal, member)
    (database,) = node.root.prepared_dir.glob("*/etcd/member/snap/db")
    assert snapshot.revision(database) == detail.revision
    assert not node.download_dir.exists()


@pytest.mark.parametrize("form", ["plain", "zstd", "data directory"])
def test_restore_takes_no_more_space_than_it_asks_for(
    cluster, node, online, tmp_path, monkeypatch, form
):
    """The use of the disk peaks just before some file is deleted."""
    for number in range(4):
        online.put(f"large/{number}", os.urandom(1 << 20))
    path = tmp_path / "given"
    online.snapshot(path)
    size = path.stat().st_size
    if form == "zstd":
        path.write_bytes(snapshot_archives.zstd(path.read_bytes()))
    elif form == "data directory":
        cluster.nodes[0].stop()
        path = cluster.nodes[0].data_dir
    copies, unlink = [], os.unlink

    def count_and_unlink(*args, **kwargs):
        # etcd allocates its WAL in advance. The margin is for that.
        found = [each for each in node.root.path.rglob("*") if "wal" not in each.parent.name]
        copies.append(sum(each.stat().st_size > size / 2 for each in found))
        unlink(*args, **kwargs)

    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", count_and_unlink)
        restored(cluster, node, path)
    assert 1 <= max(copies) <= room.restore_space(size) / size


@pytest.mark.parametrize(("form", "later"), [("folder", 0), ("folder", 150), ("tar", 2)])
def test_gardener_deltas_after_the_snapshot_stop_the_restore(node, tmp_path, form, later):
    last = KEYS + 1 + later
    content = {f"Incr-{n:08}-{n:08}-1797620400.gz": gzip.compress(b"[]") for n in range(last + 1)}
    full = gzip.compress((tmp_path / "snapshot.db").read_bytes())
    content[f"Full-00000000-{KEYS + 1:08}-1797620400.gz"] = full
    path = tmp_path / "given"
    if form == "tar":
        path.write_bytes(snapshot_archives.tar(content))
    else:
        path.mkdir()
        for name, data in content.items():
            (path / name).write_bytes(data)
    with local_file.verified_file(node, str(path)) as file:
        assert (file.info.revision, file.lacks_entries) == (KEYS + 1, bool(later))
        assert (f"revisions {KEYS + 2} to {last}" in file.warning) is bool(later)


def test_snapshot_shows_whether_any_user_has_a_password(cluster, online, tmp_path):
    def read_words(name):
        online.snapshot(tmp_path / name)
        return snapshot.verify(tmp_path / name).extra_state.split(",")

    cluster.etcdctl("user", "add", "root", "--no-password")
    cluster.etcdctl("user", "grant-role", "root", "root")
    cluster.etcdctl("auth", "enable")
    assert read_words("before") == ["authentication", snapshot.NO_PASSWORDS]
    cluster.etcdctl("user", "add", "patroni:secret")
    assert read_words("after") == ["authentication"]


def test_classic_tarball_restores_without_a_parameter(cluster, node, tmp_path):
    tarball = snapshot_archives.classic_tarball(cluster.nodes[0].data_dir, tmp_path / "old.db")
    with local_file.verified_file(node, str(tarball)) as file:
        assert (file.copy.name, file.info.hashed) == ("db", False)
    assert len(list(restored(cluster, node, tarball).iter_prefix("moved/"))) == KEYS


@pytest.mark.slow
def test_restore_from_directory_of_killed_member_includes_every_write(
    cluster, node, online, tmp_path
):
    for number in range(KEYS, 500):
        online.put(f"moved/{number}", "x")
    cluster.nodes[0].stop(signal.SIGKILL)
    data_dir = cluster.nodes[0].data_dir
    (data_dir / "member/snap/db").write_bytes((tmp_path / "snapshot.db").read_bytes()[:-32])
    client = restored(cluster, node, data_dir)
    assert (client.revision(), client.count(prefix="moved/")) == (501, 500)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["k3s zip", "zstd backup", "data directory", "tar.xz of it"])
def test_every_snapshot_format_gives_the_same_revision(cluster, node, tmp_path, form):
    snapshot, path = (tmp_path / "snapshot.db").read_bytes(), tmp_path / "given"
    if form == "k3s zip":
        path.write_bytes(snapshot_archives.zip_({"on-demand-node-1766836800": snapshot}))
    elif form == "zstd backup":
        path.write_bytes(snapshot_archives.zstd(snapshot))
    else:
        cluster.nodes[0].stop()
        path = cluster.nodes[0].data_dir
    if form == "tar.xz of it":
        command = ["tar", "-C", path, "--sparse", "-I", "xz -0", "-cf", tmp_path / "given", "."]
        subprocess.run(command, check=True)
        path = tmp_path / "given"
    with local_file.verified_file(node, str(path)) as file:
        assert file.info.revision == KEYS + 1


def test_damaged_page_in_a_tarball_is_rejected(node, tmp_path):
    content = bytearray((tmp_path / "snapshot.db").read_bytes()[:-32])
    with bbolt.File(tmp_path / "snapshot.db") as file:
        first_leaf = content.index(next(file.leaves(file.bucket(b"key"))))
    content[first_leaf : first_leaf + 4096] = bytes(4096)
    (tmp_path / "given").write_bytes(snapshot_archives.tar({"db": bytes(content)}))
    with (
        pytest.raises(errors.BadHashError),
        local_file.verified_file(node, str(tmp_path / "given")),
    ):
        pass


@pytest.mark.slow
def test_error_identifies_etcd_v2_data(cluster, tmp_path):
    """With keys-version=v2, the classic charm packs the output of `etcdctl backup`."""
    if service.version() >= (3, 5, 0):
        pytest.skip("the classic charm uses the etcdctl of 3.4 for this")
    (member,) = cluster.bootstrap(1).nodes
    member.stop()
    backup = ["backup", "--data-dir", member.data_dir, "--backup-dir", tmp_path / "v2" / "uuid"]
    subprocess.run([service.binary("etcdctl"), *backup], env={"ETCDCTL_API": "2"}, check=True)
    subprocess.run(["tar", "czf", "../v2.tar.gz", "."], cwd=tmp_path / "v2", check=True)
    for path in (tmp_path / "v2.tar.gz", member.data_dir):
        with pytest.raises(unpacker.UnpackError) as caught:
            copy = snapshot_file.copy_database(path, tmp_path / "work")
            snapshot_file.verify(copy, allow_missing_hash=False)
        assert caught.value.reason is unpacker.UnpackReason.ETCD2


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
def test_unpacker_runs_as_unprivileged_user(tmp_path, monkeypatch):
    path, owners, run = tmp_path / "given", [], snapshot_file._run_unpacker
    path.write_bytes(snapshot_archives.zstd(snapshot_archives.SNAPSHOT))
    path.chmod(0o600)

    def run_and_look(given, inputs, directory, limits):
        answer = run(given, inputs, directory, limits)
        owners.append(os.stat(unpacker.DATABASE, dir_fd=directory).st_uid)
        return answer

    monkeypatch.setattr(snapshot_file, "_run_unpacker", run_and_look)
    copy = snapshot_file.copy_database(path, tmp_path / "work")
    assert owners == [processes.worker_user().pw_uid] and copy.path.stat().st_uid == 0


def test_diff_compares_tarball_with_the_cluster(cluster, online, tmp_path):
    tarball = snapshot_archives.classic_tarball(cluster.nodes[0].data_dir, tmp_path / "old.tgz")
    online.put("moved/1", "changed")
    online.put("moved/new", "added")
    cluster.etcdctl("del", "moved/2")
    saved = tmp_path / "differences"
    answer = diff_backup.file_diff(
        lambda: contextlib.nullcontext(online), tmp_path / "work", str(tarball), "", 2, str(saved)
    )
    assert [answer.results[what] for what in ("added", "changed", "deleted")] == ["1"] * 3
    assert answer.results["truncated"] == "true"
    keys = [base64.b64decode(json.loads(line)["key"]) for line in saved.read_text().splitlines()]
    assert keys == [b"moved/1", b"moved/2", b"moved/new"]


@pytest.mark.slow
def test_quota_check_agrees_with_etcd(cluster, node, online, tmp_path):
    for number in range(4):
        online.put(f"large/{number}", "x" * (1 << 20))
    path = online.snapshot(tmp_path / "large.db").path
    size = snapshot.database_size(path)
    with pytest.raises(errors.NoSpaceError):
        restored(cluster, node, path, quota_bytes=size).put("key", "value")
    node.state.settings = Settings(quota_bytes=size)
    with pytest.raises(QuotaError), local_file.verified_file(node, str(path)):
        pass
    node.root.discard_prepared("two")
    node.state.settings = Settings(quota_bytes=size + (2 << 20))
    restored(cluster, node, path, quota_bytes=node.settings.quota_bytes).put("key", "value")


@pytest.mark.slow
@pytest.mark.parametrize("packed", [False, True])
def test_restore_can_turn_authentication_on(cluster, node, tmp_path, packed):
    path = tmp_path / "snapshot.db"
    if packed:
        path = snapshot_archives.classic_tarball(cluster.nodes[0].data_dir, tmp_path / "old.tgz")
    original = path.read_bytes()
    client = restored(cluster, node, path, extra_state="authentication")
    assert client.auth_enabled() and len(client.get_prefix("moved/")) == KEYS
    assert path.read_bytes() == original


@pytest.mark.slow
def test_restore_keeps_authentication_that_was_enabled_by_hand(cluster, node):
    def after(extra_state="alarms"):
        return restores.extra_state_after(node, Snapshot(extra_state=extra_state))

    assert after() == "alarms"
    for command in ("user add root:secret", "auth enable"):
        cluster.etcdctl(*command.split())
    assert after() == "authentication,alarms"
    cluster.nodes[0].stop()
    node.online = None
    shutil.copytree(cluster.nodes[0].data_dir, node.root.etcd_dir)
    assert after() == "authentication,alarms"
    node.state.settings = Settings(authentication=False)
    assert after() == after("authentication,alarms") == "alarms"


def test_etcdctl_works_after_sourcing_its_settings(cluster, online, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_config, "tls_files", lambda _: cluster.tls)
    (tmp_path / "env").write_text(admin_command.etcdctl_env(cluster.nodes[0].client_url))
    script = ". ./env && etcdctl put greeting hello && etcdctl snapshot save saved.db"
    environment = {"PATH": "/usr/bin:/bin", "ETCDCTL_API": "2"}
    subprocess.run(["sh", "-c", script], cwd=tmp_path, env=environment, check=True, timeout=60)
    assert snapshot.verify(tmp_path / "saved.db").revision == online.revision() == KEYS + 2
