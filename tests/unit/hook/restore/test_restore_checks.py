"""What each unit checks, changes and keeps while it prepares a restore."""

from __future__ import annotations

import hashlib
import types

import pytest

import errors
from backup.catalog.signing import Keys
from backup.local.store import LocalStore
from backup.restore import client_keys, fetch
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    RemoteBackup,
    Source,
    SourceDetail,
    Survivor,
    UnitSnapshot,
)
from cluster.model.view import Service
from commands.recovery import restore_source
from etcd.changelog import auth
from etcd.offline import in_place, salvage, snapshot
from etcd.server import service
from hook.restore import local_file, prepare, propose, sharing, space_checks
from machine import files
from support import fake_unit, local_store
from support.snapshot_archives import SNAPSHOT
from support.unit_records import make_unit

MEMBER = InitialMember("etcd/0", "https://198.18.0.1:2380")
KEYS = Keys().rotated(1.0)
BACKUP = {"folder": "here", "id": "a", "revision": 10, "first_revision": 5000}


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    monkeypatch.setattr(snapshot, "_status", lambda _: {})
    peers = fake_unit.Peers(published=make_unit("etcd/0", peer_url=MEMBER.peer_url), keys=KEYS)
    return fake_unit.create(tmp_path, peers, online=types.SimpleNamespace(revision=lambda: 9))


@pytest.fixture
def run(node, tmp_path, monkeypatch):
    """Return a function that prepares a restore. It returns what the download and etcdutl got."""
    seen = types.SimpleNamespace(keys=None, bump=None, authenticates=False)
    path = tmp_path / "fetched.db"
    path.write_bytes(SNAPSHOT)

    def download(_source, _directory, _remote=None, _tls=None, _other=None, keys=None):
        seen.keys = keys
        return types.SimpleNamespace(path=path, warning="")

    def restore(source, target, call, *, compact):
        seen.compacts = compact
        call(source, target)

    monkeypatch.setattr(fetch, "fetch", download)
    monkeypatch.setattr(auth, "enable", lambda _: setattr(seen, "authenticates", True))
    monkeypatch.setattr(snapshot, "restore", lambda *_, bump, **__: setattr(seen, "bump", bump))
    monkeypatch.setattr(in_place, "restore", restore)

    def prepare_from(detail, source=Source.BACKUP):
        prepare.prepare(node, Generation(2, "new", source, (MEMBER,), detail), MEMBER)
        return seen

    return prepare_from


def test_restore_checks_signatures_and_starts_at_the_proposed_revision(run):
    seen = run(RemoteBackup(**BACKUP))
    assert (seen.keys, seen.bump, seen.authenticates) == (KEYS, 4990, False)


def test_restore_never_lowers_the_revision(run):
    with pytest.raises(errors.EtcdError, match="lower"):
        run(RemoteBackup(**BACKUP | {"first_revision": 0}))


@pytest.mark.parametrize(("state", "early"), [(Service.RUNNING, True), (Service.STOPPED, False)])
def test_history_is_compacted_early_only_if_no_client_waits(run, monkeypatch, state, early):
    monkeypatch.setattr(service, "state", lambda: state)
    assert run(RemoteBackup(**BACKUP)).compacts is early


def test_authentication_is_turned_on_before_the_data_is_restored(run):
    assert run(RemoteBackup(**BACKUP, extra_state="authentication")).authenticates


def test_local_snapshot_without_keys_does_not_empty_the_cluster(run, monkeypatch):
    monkeypatch.setattr(sharing, "await_snapshot", lambda *_: None)
    monkeypatch.setattr(client_keys, "in_file", lambda _: False)
    with pytest.raises(errors.DataError, match="allow-empty"):
        run(UnitSnapshot(unit="etcd/0", needs_keys="yes"))


@pytest.mark.parametrize("by_operator", ["", "yes"])
def test_only_an_operators_recovery_may_drop_a_damaged_log(run, monkeypatch, by_operator):
    allowed = []

    def copy_data(_, directory, *, allow_damaged_log):
        allowed.append(allow_damaged_log)
        return types.SimpleNamespace(path=directory, revision=10)

    monkeypatch.setattr(salvage, "salvage", copy_data)
    run(Survivor(unit="etcd/0", by_operator=by_operator), Source.SURVIVOR)
    assert allowed == [bool(by_operator)]


def test_file_without_its_hash_is_restored_only_on_request(node, tmp_path):
    (tmp_path / "cut.db").write_bytes(SNAPSHOT[:-32])
    charm = types.SimpleNamespace(model=None)
    params = {"path": str(tmp_path / "cut.db"), "allow-empty": True, "allow-missing-hash": True}
    with restore_source.open_source(charm, node, params) as source:
        assert not source.file.info.hashed
    strict = restore_source.open_source(charm, node, params | {"allow-missing-hash": False})
    with pytest.raises(errors.EtcdError, match="hash"), strict:
        pass


@pytest.mark.parametrize(("content", "is_used"), [(b"verified", True), (b"changed", False)])
def test_kept_copy_is_used_only_while_it_is_intact(node, content, is_used):
    node.download_dir.mkdir(parents=True)
    (node.download_dir / "verified.db").write_bytes(content)
    detail = LocalFile(sha256=hashlib.sha256(b"verified").hexdigest())
    assert bool(local_file.find_copy(node, detail, unpacked=False)) == is_used


def test_replaced_data_is_kept_by_default_and_only_in_a_usable_place(node):
    assert not propose.build_proposal(node, SourceDetail()).skip_backup
    with pytest.raises(errors.TargetError):
        propose.build_proposal(node, SourceDetail(), keep="relative")


def test_database_must_leave_room_for_one_write(node):
    room = node.settings.quota_bytes - node.settings.max_request_bytes
    space_checks.check_quota(node, room - 1)
    with pytest.raises(space_checks.QuotaError):
        space_checks.check_quota(node, room)


def test_only_snapshots_from_before_the_restored_revision_make_room(node, monkeypatch):
    node.root.ensure()
    revision = local_store.add(node.root.path).manifest.revision
    monkeypatch.setattr(files, "space_problem", lambda *_, **__: "the disk is full")
    monkeypatch.setattr(files, "missing_bytes", lambda *_: 1)
    with pytest.raises(errors.TargetError):
        space_checks.check_free_space(node, 1000, revision)
    assert LocalStore(node.root.path).read()
    space_checks.check_free_space(node, 1000, revision + 1)
    assert not LocalStore(node.root.path).read()
