"""Tests for one unit's part in an etcd upgrade."""

from __future__ import annotations

import contextlib
import os
import pathlib
import time
import types

import pytest
import releases

import errors
from backup import create
from cluster.model import steps, upgrade_record
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Member
from etcd.client import snapshot_stream
from etcd.offline import snapshot
from etcd.release import dry_run, staging
from etcd.server import config as etcd_config
from etcd.server import service
from hook.context import configurator
from hook.context.configurator import EtcdConfigurator
from hook.lifecycle import installed_releases, upgrade
from machine import files
from support import fake_unit, programs

OLD, NEW = "3.5.35-a", "3.6.16-b"


@pytest.fixture(autouse=True)
def machine_root(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path / "machine")
    return service.DATA_ROOT


@pytest.fixture
def stopped(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Set up a machine that was switched from `OLD` to `NEW`, and record the stops of etcd."""
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "lib" / "etcd")
    monkeypatch.setattr(staging, "COMMANDS", tmp_path / "bin")
    monkeypatch.setattr(service, "version", lambda _=None: (3, 6, 16))
    found: list[str] = []
    monkeypatch.setattr(service, "stop", lambda: found.append("stop"))
    (tmp_path / "bin").mkdir()
    for release in (OLD, NEW):
        staging.folder(release).mkdir(parents=True)
        (staging.folder(release) / "etcd").write_bytes(b"")
        staging.switch(release)
    return found


def upgraded(phase: upgrade_record.UpgradePhase) -> fake_unit.Peers:
    return fake_unit.Peers(upgraded=Upgrade(1, OLD, NEW, phase))


@pytest.mark.parametrize(
    ("phase", "agreed", "expected"),
    [
        (upgrade_record.UpgradePhase.ROLLING, "3.6.0", "3.6.0"),
        (upgrade_record.UpgradePhase.ROLLING, "", ""),
        (upgrade_record.UpgradePhase.FINISHED, "3.6.0", ""),
    ],
)
def test_releases_report_cluster_version(
    tmp_path: pathlib.Path,
    stopped: list[str],
    phase: upgrade_record.UpgradePhase,
    agreed: str,
    expected: str,
) -> None:
    online = types.SimpleNamespace(cluster_version=lambda: agreed)
    node = fake_unit.create(tmp_path, upgraded(phase), online=online)
    database = node.root.etcd_dir / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_bytes(b"no database")
    found = installed_releases.observe_releases(node)
    assert (found.active, found.previous, found.data) == (NEW, OLD, expected)
    assert found.size == (11 if phase is upgrade_record.UpgradePhase.ROLLING else 0)
    assert not stopped


@pytest.mark.parametrize("damaged", [False, True])
def test_move_to_bundled_release_checks_the_route_first(
    tmp_path: pathlib.Path, stopped: list[str], monkeypatch: pytest.MonkeyPatch, damaged: bool
) -> None:
    monkeypatch.setattr(staging, "BUNDLED", tmp_path)
    for name in ("etcd", "etcdctl", "etcdutl"):
        (tmp_path / name).write_bytes(programs.program("3.6.16"))
    releases.write_tarball(tmp_path, "3.6.16", tmp_path)
    if damaged:
        staging.bundled_tarball().write_bytes(b"no tarball")
    peers, follows = fake_unit.Peers(), []
    monkeypatch.setattr(peers, "follow_bundled", lambda: follows.append(True), raising=False)
    record = Upgrade(1, "3.4.30-p", OLD, goal=staging.bundled()[-1])
    with pytest.raises(errors.InstallError) if damaged else contextlib.nullcontext():
        upgrade.begin(fake_unit.create(tmp_path, peers), record)
    assert (peers.upgraded, follows) == ((None, []) if damaged else (record, [True]))
    assert not stopped


def test_switch_to_missing_release_is_rejected(stopped: list[str]) -> None:
    with pytest.raises(errors.InstallError, match=r"3\.4\.45"):
        upgrade.switch_release("3.4.45-c")
    assert stopped == []
    upgrade.switch_release(OLD)
    assert (stopped, staging.active()) == (["stop"], OLD)


@pytest.mark.parametrize(("agreed", "runs"), [("3.5.0", OLD), ("3.6.0", NEW)])
def test_rollback_needs_readable_data(
    tmp_path: pathlib.Path,
    stopped: list[str],
    monkeypatch: pytest.MonkeyPatch,
    agreed: str,
    runs: str,
) -> None:
    """Otherwise the member could never start again: no upgrade begins while a member is down."""
    seen = {0: "3.5.0", 1: agreed}  # before it was stopped, and since
    online = types.SimpleNamespace(cluster_version=lambda: seen[min(len(stopped), 1)])
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.ROLLING), online=online)
    monkeypatch.setattr(service, "start", lambda *_, **__: stopped.append("start"))
    monkeypatch.setattr(EtcdConfigurator, "configure", lambda *_, **__: False)
    step = steps.SwitchBack(1, OLD, "etcd was not ready within 60 s")
    with pytest.raises(errors.DataError) if runs == NEW else contextlib.nullcontext():
        fake_unit.executor(node).do(step)
    assert (staging.active(), stopped[-1]) == (runs, "start")
    assert bool(node.state.me.rollout.upgrade_failure) is (runs == OLD)


def test_previous_release_is_kept_for_a_day(tmp_path: pathlib.Path, stopped: list[str]) -> None:
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.ROLLING))
    node.root.path.mkdir()
    taken = node.root.path / installed_releases.SNAPSHOT_NAME
    taken.write_bytes(b"a snapshot")
    link = service.INSTALLED.with_name("etcd.before")
    long_ago = time.time() - 2 * installed_releases.RETENTION
    for phase, age, kept in (
        (upgrade_record.UpgradePhase.ROLLING, long_ago, True),
        (upgrade_record.UpgradePhase.FINISHED, time.time(), True),
        (upgrade_record.UpgradePhase.FINISHED, long_ago, False),
    ):
        os.utime(link, (age, age), follow_symlinks=False)
        installed_releases.clean_up(fake_unit.create(tmp_path, upgraded(phase)))
        assert (staging.folder(OLD).exists(), taken.exists()) == (kept, kept)
    assert staging.active() == NEW and not stopped


def test_killed_log_rewrite_forces_reconfigure(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise etcd would keep writing a raft snapshot after every write."""
    node = fake_unit.create(tmp_path)
    monkeypatch.setattr(configurator.FINGERPRINT_FILE, "path", tmp_path / "configured")
    configurator.FINGERPRINT_FILE.path.write_text(node.settings.fingerprint)
    monkeypatch.setattr(service, "version", lambda _=None: (3, 6, 16))
    monkeypatch.setattr(upgrade.etcd_config, "ensure_config", lambda _: True)

    def killed(**_: float) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(service, "restart", killed)
    with pytest.raises(KeyboardInterrupt):
        upgrade.force_raft_snapshot(node, "3.7.3-c")
    assert configurator.FINGERPRINT_FILE.read() != node.settings.fingerprint


def test_killed_dry_run_is_cleaned_up(
    tmp_path: pathlib.Path, stopped: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two copies of a large database could fill the data disk."""
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.CHECKING))
    left = [node.root.path / "rehearsal", node.root.path / "before-upgrade.db.part"]

    def killed() -> None:
        (left[0] / "data").mkdir(parents=True)
        left[1].write_bytes(b"half a snapshot")

    def free(_: object) -> int:
        assert not any(path.exists() for path in left)
        return 0

    killed()
    online = types.SimpleNamespace(status=lambda _: types.SimpleNamespace(db_size=8 * 10**9))
    monkeypatch.setattr(upgrade, "Client", lambda *_: contextlib.nullcontext(online))
    monkeypatch.setattr(files, "free_bytes", free)
    record = node.peers.upgrade()
    assert record is not None
    upgrade.dry_run_release(node, record)
    assert (
        node.state.me.rollout.upgrade_failure
        and "0 MiB free" in node.state.me.rollout.upgrade_failure.reason
    )
    killed()
    installed_releases.clean_up(
        fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.FAILED))
    )
    assert not any(path.exists() for path in left)


def fake_member(monkeypatch, size, take, listed=()):
    """Connect the dry run to a member whose database has `size` bytes, and a quota of 8 GiB."""
    online = types.SimpleNamespace(
        status=lambda *_: types.SimpleNamespace(db_size=size, db_in_use=size),
        metrics=lambda _: f"etcd_server_quota_backend_bytes {8 << 30}\n",
        members=lambda: types.SimpleNamespace(members=tuple(listed)),
        snapshot=take,
    )
    monkeypatch.setattr(upgrade, "Client", lambda *_: contextlib.nullcontext(online))


class TakenError(Exception):
    """Ends a dry run at its snapshot."""


def test_snapshot_of_a_dry_run_is_rate_limited(tmp_path, stopped, monkeypatch):
    """All members take it at once, and the raft leader must still renew leases."""
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.CHECKING))
    pauses = []

    def take(*_, progress):
        progress(320 << 20)
        raise TakenError

    fake_member(monkeypatch, 320 << 20, take)
    monkeypatch.setattr(files, "free_bytes", lambda _: 1 << 40)
    monkeypatch.setattr(create, "snapshot_lock", contextlib.nullcontext)
    clock = types.SimpleNamespace(monotonic=lambda: 0.0, sleep=pauses.append)
    monkeypatch.setattr(snapshot_stream, "time", clock)
    with pytest.raises(TakenError):
        upgrade.dry_run_release(node, node.peers.upgrade())
    assert pauses == [5.0]  # 320 MiB at 64 MiB/s


@pytest.mark.parametrize(("free", "tried"), [(1 << 30, True), (1 << 20, False)])
def test_old_snapshot_is_deleted_for_space(
    tmp_path: pathlib.Path,
    stopped: list[str],
    monkeypatch: pytest.MonkeyPatch,
    free: int,
    tried: bool,
) -> None:
    """Otherwise the snapshot of an interrupted dry run would make the next one fail."""
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.CHECKING))
    node.root.path.mkdir()
    taken = node.root.path / installed_releases.SNAPSHOT_NAME
    taken.touch()
    os.truncate(taken, 1 << 30)

    def take(*_: object, **__: object) -> None:
        raise TakenError

    fake_member(monkeypatch, 800 << 20, take)
    monkeypatch.setattr(files, "free_bytes", lambda _: free + (0 if taken.exists() else 1 << 30))
    record = node.peers.upgrade()
    assert record is not None
    with pytest.raises(TakenError) if tried else contextlib.nullcontext():
        upgrade.dry_run_release(node, record)
    assert taken.exists() is not tried, "it goes for another one alone"


def test_member_change_does_not_fail_release(
    tmp_path: pathlib.Path, stopped: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Copying a large database takes minutes, and the member list can change meanwhile."""
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.CHECKING))
    listed = [Member(number, f"etcd-{number}", ()) for number in range(3)]

    def take(*_: object, **__: object) -> object:
        listed.pop()
        return types.SimpleNamespace(sha256="")

    def misread(_: object, members: tuple[Member, ...]) -> list[str]:
        return [] if len(members) == 3 else ["etcd-2, which was removed"]

    fake_member(monkeypatch, 1, take, listed)
    monkeypatch.setattr(files, "free_bytes", lambda _: 1 << 40)
    monkeypatch.setattr(create, "snapshot_lock", contextlib.nullcontext)
    verified = types.SimpleNamespace(auth_enabled=False)
    monkeypatch.setattr(snapshot, "verify", lambda *_, **__: verified)
    monkeypatch.setattr(service, "version", lambda program=None: (3, 6 if program else 5, 35))
    monkeypatch.setattr(dry_run, "membership_mismatches", misread)
    record = node.peers.upgrade()
    assert record is not None
    with pytest.raises(errors.DataError, match="member list"):
        upgrade.dry_run_release(node, record)
    assert node.state.me.rollout.upgrade_failure is None


def test_killed_restore_is_cleaned_up(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No planner step deletes incomplete data, so it would stay until the next restore."""
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "lib" / "etcd")
    node = fake_unit.create(tmp_path)
    installed_releases.clean_up(node)
    assert not node.root.path.exists(), "there is nothing to be made"
    left = [node.download_dir, node.root.path / "trial", node.root.prepared_dir / "two.part"]
    for folder in (*left, node.root.current, node.root.prepared_dir / "three"):
        folder.mkdir(parents=True)
        (folder / "snapshot.db").touch()
    installed_releases.clean_up(node)
    assert not any(folder.exists() for folder in left)
    assert (node.root.current / "snapshot.db").exists()
    assert (node.root.prepared_dir / "three" / "snapshot.db").exists()


def test_move_to_storage_leaves_no_copy_behind(tmp_path, monkeypatch, machine_root) -> None:
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "lib" / "etcd")
    (machine_root / "current.part" / "etcd").mkdir(parents=True)
    (machine_root / installed_releases.SNAPSHOT_NAME).touch()
    os.utime(machine_root / installed_releases.SNAPSHOT_NAME, (0, 0))
    installed_releases.clean_up(fake_unit.create(tmp_path))
    assert not any(machine_root.iterdir())


def test_snapshot_of_failed_upgrade_expires(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failed dry run, no machine has a previous release to take the age from."""
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "lib" / "etcd")
    node = fake_unit.create(tmp_path, upgraded(upgrade_record.UpgradePhase.FAILED))
    node.root.path.mkdir()
    taken = node.root.path / installed_releases.SNAPSHOT_NAME
    taken.write_bytes(b"a snapshot")
    installed_releases.clean_up(node)
    assert taken.exists()
    long_ago = time.time() - 2 * installed_releases.RETENTION
    os.utime(taken, (long_ago, long_ago))
    installed_releases.clean_up(node)
    assert not taken.exists()


def test_releases_report_database_size(tmp_path: pathlib.Path, stopped: list[str]) -> None:
    record = Upgrade(1, NEW, "3.7.3-c")
    node = fake_unit.create(tmp_path, fake_unit.Peers(upgraded=record))
    database = node.root.etcd_dir / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.write_bytes(b"a database")
    assert installed_releases.observe_releases(node).size == 10
    assert not stopped


def test_log_rewrite_waits_for_large_database(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise every attempt would time out, and the upgrade to 3.7 would never finish."""
    clock = [0.0]
    folder = tmp_path / "root" / "current" / "etcd" / "member" / "snap"
    folder.mkdir(parents=True)
    (folder / "db").touch()
    os.truncate(folder / "db", 8 * 10**9)

    def restart(wait: float) -> None:
        clock[0] += min(wait, 400)
        if wait >= 400:
            (folder / f"{2:016x}-{50:016x}.snap").touch()

    def sleep(_: float) -> None:
        clock[0] += 1

    online = types.SimpleNamespace(grant=lambda _: 1, revoke=lambda _: None)
    node = fake_unit.create(tmp_path, online=online)
    config = etcd_config.EtcdConfig("etcd-0", tmp_path, (3, 6, 16), (), (), (), ())
    monkeypatch.setattr(EtcdConfigurator, "config_for", lambda *_: config)
    monkeypatch.setattr(EtcdConfigurator, "configure", lambda _: False)
    monkeypatch.setattr(etcd_config, "ensure_config", lambda _: True)
    monkeypatch.setattr(service, "version", lambda _=None: (3, 6, 16))
    monkeypatch.setattr(service, "restart", restart)
    timer = types.SimpleNamespace(monotonic=lambda: clock[0], sleep=sleep)
    monkeypatch.setattr(upgrade, "time", timer)
    upgrade.force_raft_snapshot(node, "3.7.3-c")
