"""Tests for saving snapshots, and for proposing and preparing a restore."""

from __future__ import annotations

import datetime
import hashlib
import os
import pathlib
import subprocess
import sys
import types
from typing import TYPE_CHECKING

import pytest

import errors
from backup import create, keeper_files
from backup.remote import selection
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from cluster.analysis import revision_bump
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    RemoteBackup,
    SourceDetail,
)
from cluster.model.unit_record import DiskFacts, Failure, Unit
from cluster.model.view import Disk
from commands.backups import snapshot as snapshot_command
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.offline import snapshot
from etcd.offline.snapshot import SnapshotInfo
from etcd.server import service
from hook.backups.manager import Backups
from hook.restore import local_file, prepare, propose, space_checks
from machine import files
from support import fake_unit
from support.any_record import replace
from support.unit_records import change_unit, make_unit

if TYPE_CHECKING:
    pass

URL = "https://198.18.0.1:2380"
OLD = Generation(
    3,
    "three",
    generation.Source.BACKUP,
    (),
    SourceDetail(first_revision=600, revision=100),
    confirmed=True,
)


def unit(
    folder: pathlib.Path, live: int | None, disk: int, published: int, record: Generation
) -> fake_unit.Unit:
    """Return a unit whose cluster is at revision `live`, or unreachable if that is None."""
    facts = DiskFacts(1, 1, published)
    peers = fake_unit.Peers(
        record=record,
        published=Unit("etcd/0", peer_url=URL),
        others=(make_unit("etcd/1", peer_url=URL, facts=facts),),
    )
    online = None if live is None else types.SimpleNamespace(revision=lambda: live)
    root = types.SimpleNamespace(
        inspect_disk=lambda *, facts: Disk(facts=DiskFacts(1, 1, disk) if facts else None)
    )
    return fake_unit.create(folder, peers, online=online, root=root)


def high_of(made: Generation) -> int:
    return made.detail.first_revision


@pytest.mark.parametrize("newest", ["live", "published", "record", "backups", "snapshot"])
def test_first_revision_exceeds_all_known_revisions(tmp_path, newest):
    known = {"live": 1, "published": 2, "record": 3, "backups": 4, "snapshot": 5, newest: 7000}
    record = replace(OLD, detail=SourceDetail(first_revision=known["record"]))
    node = unit(tmp_path, known["live"], 10**6, known["published"], record)
    detail = SourceDetail(revision=known["snapshot"], first_revision=known["backups"])
    made = propose.build_proposal(node, detail)
    assert high_of(made) == 7000 + revision_bump.MARGIN
    assert made.initial_members == (
        InitialMember("etcd/0", URL),
        InitialMember("etcd/1", URL),
    )


def take_snapshot(node, target: str):
    return snapshot_command.save_snapshot(node.client, node.root, target)


def test_first_revision_uses_disk_and_backups_if_cluster_is_unreachable(tmp_path):
    detail = SourceDetail(revision=5)
    made = propose.build_proposal(unit(tmp_path, None, 8000, 2, OLD), detail, known=lambda: 7000)
    assert high_of(made) == 8000 + revision_bump.MARGIN
    made = propose.build_proposal(unit(tmp_path, None, 10, 2, OLD), detail, known=lambda: 7000)
    assert high_of(made) == 7000 + revision_bump.MARGIN
    made = propose.build_proposal(unit(tmp_path, None, 10, 2, OLD), detail)
    assert high_of(made) == 600 + revision_bump.MARGIN, "a record from an earlier charm revision"


def test_file_restore_does_not_query_remote(tmp_path):
    def asked() -> int:
        raise AssertionError("a restore from a file waits for no remote")

    detail = SourceDetail(revision=5)
    assert high_of(propose.build_proposal(unit(tmp_path, 9, 0, 0, OLD), detail, known=asked)) > 9


GOOD, EVIL = b"good" * 1000, b"evil" * 1000


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def given(tmp_path: pathlib.Path) -> pathlib.Path:
    """Create a snapshot in an operator's directory."""
    path = tmp_path / "home" / "snap.db"
    path.parent.mkdir()
    path.write_bytes(GOOD)
    return path


def swap(path: pathlib.Path) -> None:
    """Replace the file, as the owner of its directory can."""
    path.with_name("evil").write_bytes(EVIL)
    path.with_name("evil").rename(path)


def info(path: pathlib.Path) -> SnapshotInfo:
    """Describe the current content of `path` as a snapshot."""
    content = path.read_bytes()
    return SnapshotInfo(path, len(content), sha256(content), 5, True, "")


def test_proposal_describes_verified_copy_even_if_original_changes(tmp_path, monkeypatch):
    path = given(tmp_path)

    def verify(looked_at: pathlib.Path, **_) -> SnapshotInfo:
        swap(path)
        path.write_bytes(EVIL)  # also overwrite the file in place
        return info(looked_at)

    monkeypatch.setattr(snapshot, "verify", verify)
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    node = fake_unit.create(tmp_path)
    monkeypatch.setattr(snapshot, "database_size", lambda _: len(GOOD))
    with local_file.verified_file(node, str(path)) as file:
        detail = propose.file_detail(node, str(path), file.info)
    assert (detail.sha256, detail.size) == (sha256(GOOD), len(GOOD))
    assert detail.path == str(path)
    assert not node.download_dir.exists()


def test_errors_name_the_path_given_by_the_operator(tmp_path, monkeypatch):
    path = given(tmp_path)
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    node = fake_unit.create(tmp_path)
    with pytest.raises(errors.SnapshotError) as caught:
        local_file.verified_file(node, str(path)).__enter__()
    assert str(path) in str(caught.value) and "fetched" not in str(caught.value)
    with pytest.raises(errors.SnapshotError, match="/not"):
        local_file.verified_file(node, str(path.parent / "not")).__enter__()
    assert not node.download_dir.exists()


def test_file_swapped_after_check_is_not_used(tmp_path):
    path = given(tmp_path)
    fetched = fetch.fetch(
        fetch.FileSource(str(path), sha256(GOOD), len(GOOD)), tmp_path / "fetched"
    )
    swap(path)
    assert fetched.path.read_bytes() == GOOD
    assert fetched.path.stat().st_mode & 0o077 == 0
    with pytest.raises(RemoteError):
        fetch.fetch(fetch.FileSource(str(path), sha256(GOOD), len(GOOD)), tmp_path / "fetched")


def test_repeated_restore_needs_no_more_space(tmp_path, monkeypatch):
    """The files of a killed restore are reused or deleted."""
    path, disk = given(tmp_path), 2 * len(GOOD) + files.SPACE_MARGIN
    node = fake_unit.create(tmp_path)
    initial_member = InitialMember("etcd/0", URL)
    detail = LocalFile(unit=node.unit, path=str(path), sha256=sha256(GOOD), size=len(GOOD))
    proposal = Generation(2, "two", generation.Source.BACKUP, (initial_member,), detail)
    half = node.root.begin_prepare(Stamp("two", 2, None, "etcd-0"))
    (half / "db").write_bytes(GOOD)
    node.download_dir.mkdir()
    (node.download_dir / "snapshot.db").write_bytes(GOOD)
    monkeypatch.setattr(files, "free_bytes", lambda _: disk - files.used_bytes(node.root.path))
    monkeypatch.setattr(snapshot, "check_version", lambda *_, **__: None)
    monkeypatch.setattr(prepare.in_place, "restore", lambda source, *_, **__: source.read_bytes())
    prepare.prepare(node, proposal, initial_member)
    assert not node.download_dir.exists()
    disk = 0
    node.download_dir.mkdir()
    with pytest.raises(errors.TargetError):
        prepare.prepare(node, proposal, initial_member)
    assert not node.download_dir.exists(), "the download must be deleted to free space for etcd"


@pytest.mark.parametrize("kind", ["pipe", "device", "directory", "endless"])
def test_non_regular_file_is_rejected(tmp_path, kind):
    path = given(tmp_path)
    path.unlink()
    if kind == "pipe":
        os.mkfifo(path)
    elif kind == "device":
        path.symlink_to("/dev/zero")
    elif kind == "directory":
        path.mkdir()
    else:
        path.write_bytes(GOOD * 2)  # it has grown since it was verified
    with pytest.raises(RemoteError):
        fetch.fetch(fetch.FileSource(str(path), sha256(GOOD), len(GOOD)), tmp_path / "fetched")


def test_snapshot_names_do_not_collide(tmp_path):
    (tmp_path / "etcd-20261126-080824.db").touch()
    (tmp_path / "etcd-20261126-080824-1.db").touch()
    with files.open_directory(str(tmp_path)) as there:
        assert (
            snapshot_command._free_name("etcd-20261126-080824", there)
            == "etcd-20261126-080824-2.db"
        )
        assert (
            snapshot_command._free_name("etcd-20261126-080825", there) == "etcd-20261126-080825.db"
        )


def test_snapshot_is_rejected_during_defrag(tmp_path, monkeypatch):
    """etcd would freeze until both had finished."""
    alone, lock = create.member_lock, tmp_path / "lock"
    monkeypatch.setattr(create, "member_lock", lambda *_, **__: alone(lock, shared=True))
    online = types.SimpleNamespace(status=lambda: types.SimpleNamespace(db_size=9))
    node = fake_unit.create(tmp_path, online=online)
    with alone(lock) as had, pytest.raises(errors.UnreachableError, match="defragment"):
        assert had
        snapshot_command.save_snapshot(node.client, node.root, str(tmp_path / "shared"))
    assert list((tmp_path / "shared").iterdir()) == []


def test_shared_directory_keeps_both_snapshots(tmp_path, monkeypatch):
    """`juju run etcd/0 etcd/1 snapshot target=/mnt/shared` starts both in the same second."""
    now = datetime.datetime(2026, 11, 26, 8, 8, 24, tzinfo=datetime.UTC)
    clock = types.SimpleNamespace(now=lambda _: now)
    frozen = types.SimpleNamespace(datetime=clock, UTC=datetime.UTC)
    monkeypatch.setattr(snapshot_command, "datetime", frozen)
    monkeypatch.setattr(snapshot, "verify", lambda path, **_: info(path))
    monkeypatch.setattr(snapshot, "written_by", lambda _: (3, 6))
    status = types.SimpleNamespace(db_size=len(GOOD))
    taken: list[SnapshotInfo] = []

    def take(content: bytes, meanwhile: bytes = b"") -> None:
        def snapshot(path: pathlib.Path) -> types.SimpleNamespace:
            path.write_bytes(content)
            if meanwhile:
                take(meanwhile)
            return types.SimpleNamespace(sha256=sha256(content))

        online = types.SimpleNamespace(status=lambda: status, snapshot=snapshot)
        node = fake_unit.create(tmp_path, online=online)
        taken.append(
            snapshot_command.save_snapshot(node.client, node.root, str(tmp_path / "shared"))
        )

    take(GOOD, meanwhile=EVIL)
    assert [each.path.read_bytes() for each in taken] == [EVIL, GOOD]
    assert len(list((tmp_path / "shared").iterdir())) == 2


@pytest.mark.parametrize("inside", ["current", "current/etcd/member/snap", "prepared/x", "link/x"])
def test_target_inside_data_is_rejected(tmp_path, inside):
    root = DataRoot(tmp_path / "root")
    (tmp_path / "root" / "current").mkdir(parents=True)
    (tmp_path / "root" / "link").symlink_to(tmp_path / "root" / "current")
    node = fake_unit.create(tmp_path, root=root)
    before = sorted(tmp_path.rglob("*"))
    for ask in (take_snapshot, space_checks.check_retention_dir):
        with pytest.raises(errors.TargetError, match="inside etcd's own data"):
            ask(node, str(root.path / inside))
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("inside", ["backup", "fetched/x", "trial", "rehearsal", "kept/x"])
def test_target_in_working_folder_is_rejected(tmp_path, inside):
    """The next restore, or a package update, could delete a snapshot saved there."""
    node = fake_unit.create(tmp_path, root=DataRoot(tmp_path / "root", owner=None))
    node.root.ensure()
    before = sorted(tmp_path.rglob("*"))
    for ask in (take_snapshot, space_checks.check_retention_dir):
        with pytest.raises(errors.TargetError, match="inside etcd's own data"):
            ask(node, str(node.root.path / inside))
    with pytest.raises(errors.TargetError, match="inside etcd's own data"):
        snapshot_command.save_snapshot(node.client, node.root, str(node.root.kept_dir))
    space_checks.check_retention_dir(
        node, str(node.root.kept_dir)
    )  # allowed here, because replaced data is already stored there
    assert sorted(tmp_path.rglob("*")) == before


def test_prepare_without_remote_raises_expected_error_type(tmp_path):
    """Any other exception type would fail the hook, and hide why the restore is waiting."""
    node = fake_unit.create(tmp_path)
    node.root.ensure()
    initial_member = InitialMember("etcd/0", URL)
    detail = RemoteBackup(folder="prod/etcd", id="any", revision=5, first_revision=500)
    proposal = Generation(4, "four", generation.Source.BACKUP, (initial_member,), detail)
    with pytest.raises(errors.EtcdError) as caught:
        prepare.prepare(node, proposal, initial_member, Backups(node, selection.OFF, "here"))
    assert str(caught.value) == keeper_files.NO_REMOTE


def test_restore_replaces_unusable_attached_data(tmp_path):
    published = make_unit("etcd/0", peer_url=URL, token="old")
    peers = fake_unit.Peers(published=published)
    node, detail = fake_unit.create(tmp_path, peers), SourceDetail(revision=5)
    with pytest.raises(errors.DataError, match="attached disks"):
        propose.build_proposal(node, detail)
    peers.published = change_unit(published, failure=Failure("x", "the log is damaged"))
    assert propose.build_proposal(node, detail).number == 1


def test_cancelled_snapshot_leaves_nothing(tmp_path):
    """Juju cancels an action with SIGTERM."""
    script = f"""
import os, pathlib, signal, time
from commands.backups import snapshot
from machine import files
with files.open_directory(pathlib.Path({str(tmp_path)!r})) as at, snapshot._private_dir(at) as own:
    pathlib.Path(files.descriptor_path(own), "etcd.db").write_bytes(b"pages")
    print("written", flush=True)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(5)
"""
    env = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, timeout=60)
    assert done.stdout == b"written\n"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "detail",
    [
        generation.SharedFile(unit="etcd/9", url="https://peer/snapshot.db"),
        generation.RemoteBackup(folder="here", id="b1"),
        generation.PointInTime(folder="here", id="b1", revision=3),
    ],
)
def test_recorded_source_is_fetched_unless_incomplete(detail):
    node = types.SimpleNamespace(unit="etcd/0")
    assert prepare._source(node, detail) is detail
    for incomplete in (type(detail)(), generation.SourceDetail()):
        with pytest.raises(ValueError, match="source"):
            prepare._source(node, incomplete)
