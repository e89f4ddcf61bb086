"""`restore time=latest` saves a running cluster's writes first, or stops before it loses any."""

from __future__ import annotations

import contextlib
import types

import pytest

import errors
from backup.admin.restore_target import RestoreTarget
from backup.continuity.left_out import Unusable
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from backup.restore import firewall, peer_transfer
from cluster.model.generation import Generation, RemoteBackup, Source, UnitSnapshot
from commands.framework.action_base import ActionError
from commands.recovery import restore_latest, restore_source
from etcd.admin import upload_request
from hook.backups.sources import ChosenSource
from hook.context.settings import Settings
from support import fake_unit
from support.any_record import replace
from support.unit_records import make_unit
from unit.backup.pitr.sample_archive import base
from unit.backup.sample_folders import listed


class Cluster:
    """A cluster at revision 20 whose remote has revision 10. It stands for its `Backups` too.

    Attributes:
        unusable: later data on the remote that is in doubt, until the next backup.
        backups: whether each backup that was taken was compared with the members.
    """

    is_off = False
    archives = True

    def __init__(self, folder, monkeypatch) -> None:
        self.stored, self.unusable, self.backups = 10, None, []
        self.keys, self.archiver_runs, self.failure = 1, True, None
        self.has_new_users = False
        self.detail = RemoteBackup(sha256="a")
        self.cluster = self
        peers = fake_unit.Peers(
            record=Generation(1, "t", Source.NEW, (), confirmed=True),
            published=make_unit("etcd/0", peer_url="https://198.18.0.1:2380", token="t"),
            others=(make_unit("etcd/1", peer_url="https://198.18.0.2:2380", token="t"),),
        )
        self.node = fake_unit.create(folder, peers, online=self)
        monkeypatch.setattr(restore_source, "RestoreSources", lambda backups: backups)
        monkeypatch.setattr(upload_request, "send", self._upload)
        monkeypatch.setattr(restore_latest, "UPLOAD_WAIT", 0.0)

    def _upload(self, _) -> None:
        self.stored = 20 if self.archiver_runs else self.stored

    def count(self, prefix="") -> int:
        return 0 if prefix else self.keys

    def auth_enabled(self) -> bool:
        return self.has_new_users

    def auth_revision(self) -> int:
        return 5

    def client(self):
        return contextlib.nullcontext(self)

    def build_operations(self):
        return self

    def assess(self, **_):
        return types.SimpleNamespace(points=RecoveryPoints(listed(base(self.stored))))

    def create(self, _, *, compare_now: bool) -> None:
        if self.failure:
            raise self.failure
        self.backups.append(compare_now)
        self.stored, self.unusable = 20, None

    def select(self, backup_id, *_, **__) -> ChosenSource:
        plan = RebuildPlan(self.stored, base(self.stored))
        running = {} if backup_id else {"unusable": self.unusable, "running_revision": 20}
        target = RestoreTarget(plan, self.assess().points, 0, **running)
        return ChosenSource(replace(self.detail, revision=self.stored), target, ("doubt",), False)

    def ownership_note(self, _) -> str:
        return ""

    def open(self, params=None) -> restore_source.RestoreSource:
        charm = types.SimpleNamespace(build_backups=lambda _: self)
        with restore_source.open_source(charm, self.node, params or {"time": "latest"}) as source:
            return source


@pytest.fixture
def cluster(tmp_path, monkeypatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize(("archiver_runs", "backups"), [(True, []), (False, [True])])
def test_last_writes_come_from_the_archive_or_else_a_compared_backup(
    cluster, archiver_runs, backups
):
    cluster.archiver_runs = archiver_runs
    assert (cluster.open().detail.revision, cluster.backups) == (20, backups)


@pytest.mark.parametrize("stored", [10, 20])
def test_changed_users_are_saved_in_a_backup(cluster, stored):
    cluster.stored, cluster.has_new_users = stored, True
    cluster.open({"time": "latest", "dry-run": True})
    assert not cluster.backups
    assert (cluster.open().warnings, cluster.backups) == (("doubt",), [True])


def test_users_that_cannot_be_saved_are_named(cluster):
    cluster.stored, cluster.has_new_users = 20, True
    cluster.failure = errors.BackupError("the store is full")
    assert "users and roles are lost: the store is full" in cluster.open().warnings[-1]


def test_dry_run_stores_nothing(cluster):
    cluster.open({"time": "latest", "dry-run": True})
    assert cluster.stored == 10


def test_hole_is_closed_by_a_backup_without_waiting_for_the_archive(cluster, monkeypatch):
    cluster.unusable = Unusable(15, "a segment is lost")
    monkeypatch.setattr(upload_request, "send", pytest.fail)
    assert (cluster.open().detail.revision, cluster.backups) == (20, [True])


def test_hole_that_appears_during_the_wait_is_closed_too(cluster, monkeypatch):
    def upload(_) -> None:
        cluster.stored, cluster.unusable = 20, Unusable(25, "a segment is lost")

    monkeypatch.setattr(upload_request, "send", upload)
    assert (cluster.open().detail.revision, cluster.backups) == (20, [True])


@pytest.mark.parametrize("cause", ["the store is full", "backups are off", "has no keys"])
def test_restore_stops_if_the_last_writes_are_not_saved(cluster, cause):
    cluster.archiver_runs = False
    cluster.failure = errors.BackupError(cause) if cause == "the store is full" else None
    cluster.keys = 0 if cause == "has no keys" else 1
    if cause == "backups are off":
        cluster.node.state.settings = Settings(backup_interval=0.0)
    with pytest.raises(ActionError, match=cause):
        cluster.open()
    assert not cluster.backups


def test_restore_stops_if_the_remote_had_more_than_the_cluster(cluster):
    cluster.stored, cluster.unusable = 20, Unusable(30, "it failed verification", "newer")
    with pytest.raises(ActionError, match="backup-id=newer"):
        cluster.open()


def test_warnings_reach_the_operator(cluster):
    assert cluster.open().warnings == ("doubt",)


def test_confirmation_holds_only_for_the_same_backup_and_revision(cluster):
    found = {cluster.open({"backup-id": "a"}).fingerprint}
    cluster.detail = RemoteBackup(sha256="b")
    found.add(cluster.open({"backup-id": "a"}).fingerprint)
    cluster.stored = 11
    assert len({*found, cluster.open({"backup-id": "a"}).fingerprint}) == 3


def test_another_units_snapshot_needs_its_machine_and_a_later_check_for_keys(cluster, monkeypatch):
    cluster.detail = UnitSnapshot(unit="etcd/1")
    monkeypatch.setattr(peer_transfer, "free_port", lambda _: 20000)
    monkeypatch.setattr(firewall, "is_machine_up", lambda _: True)
    assert cluster.open({"backup-id": "local-a"}).detail.needs_keys
    monkeypatch.setattr(firewall, "is_machine_up", lambda _: False)
    with pytest.raises(ActionError, match="cannot be reached"):
        cluster.open({"backup-id": "local-a"})
