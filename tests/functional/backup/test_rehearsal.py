"""A second application follows the guide for total loss while production runs."""

import contextlib
import pathlib
import time

import archive_site
import pytest

import errors
from backup import keeper_files, keeper_status, schedule, verify
from backup.catalog import owner
from backup.catalog.signing import Keys
from backup.continuity.assessment import Stored, assess
from backup.remote import selection
from backup.restore import fetch
from cluster.model.generation import Generation, Source
from hook.backups import manager, related_remote
from hook.backups.sources import RestoreSources
from hook.context.settings import Problem, Settings
from keeper import systemd_unit
from keeper.backups.scheduler import BackupScheduler
from support import fake_unit, keeper_config

pytestmark = pytest.mark.slow


@pytest.fixture
def production(tmp_path, authority, local):
    """Return a running cluster that owns the backup folder, and has a backup and a heartbeat."""
    with contextlib.closing(archive_site.Site(tmp_path, authority, local)) as site:
        site.online.put("/key", "production")
        cluster_id = f"{site.back_up().cluster_id:x}"
        site.catalog.write_owner(
            owner.FolderOwner("production", "prod", "7654", cluster_id, "theirs")
        )
        site.catalog.write_heartbeat(owner.Heartbeat(time.time(), 120.0))
        yield site


@pytest.fixture
def configured(tmp_path, monkeypatch) -> list[keeper_files.Config]:
    """Return the configurations that the second application gives to its keeper."""
    configs: list[keeper_files.Config] = []
    monkeypatch.setattr(related_remote.FILE, "path", tmp_path / "related")
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status.json")
    monkeypatch.setattr(systemd_unit, "ensure", lambda _, config, *__: configs.append(config))
    return configs


def deploy(site: archive_site.Site, interval: float) -> tuple[manager.Backups, fake_unit.Peers]:
    peers = fake_unit.Peers(keys=Keys().rotated(time.time()))
    settings = Settings(
        cluster_name=archive_site.FOLDER, recover_total_loss=True, backup_interval=interval
    )
    (site.folder / "second").mkdir()
    node = fake_unit.create(site.folder / "second", peers, settings=settings)
    chosen = selection.Choice(selection.RemoteState.READY, site.remote.settings)
    return manager.Backups(node, chosen, archive_site.FOLDER), peers


def modification_times(folder: str) -> dict[pathlib.Path, int]:
    """Return the time of each file and folder. A folder's time also reveals a deleted file."""
    root = pathlib.Path(folder)
    return {path: path.stat().st_mtime_ns for path in (root, *root.rglob("*"))}


def test_restore_rehearsal_writes_nothing_to_the_remote(production, configured, tmp_path):
    before = modification_times(production.remote.settings.local_folders[0])
    backups, peers = deploy(production, interval=0.0)
    assert backups.configure_keeper() == []
    assert RestoreSources(backups).find_recovery_source()[0] is None
    backups.build_operations().verify("latest")

    detail = RestoreSources(backups).select("latest").detail
    snapshot = fetch.fetch(detail, tmp_path / "fetched", backups.remote())
    with verify.serve_snapshot(snapshot.path, tmp_path / "restored") as client:
        assert client.get("/key").value == b"production"

    peers.record = Generation(1, "second", Source.BACKUP, (), detail)
    assert backups.configure_keeper() == []
    keeper_config.write(tmp_path / "second.json", configured[-1])
    keeper = BackupScheduler(lambda: None, tmp_path / "second.json", tmp_path / "status.json")
    keeper.step()
    assert keeper.status.scheduler.role == "off"
    assert modification_times(production.remote.settings.local_folders[0]) == before


@pytest.mark.parametrize(("interval", "expected"), [(3600.0, 10.0), (0.0, 0.0)])
def test_archive_runs_by_default_except_on_a_drill(production, configured, interval, expected):
    backups, _ = deploy(production, interval)
    backups.configure_keeper()
    manager.Backups(backups.node, selection.OFF, archive_site.FOLDER).configure_keeper()
    assert [each.backups.archive_interval for each in configured] == [expected, 0.0]


@pytest.mark.parametrize("name", ["log-level", "backup-interval", "local-snapshot-interval"])
def test_keeper_prunes_only_what_no_refused_option_decides(production, configured, name):
    backups, _ = deploy(production, interval=3600.0)
    backups.node.state.settings = Settings(problems=(Problem((name,), "Invalid"),))
    backups.configure_keeper()
    (config,) = configured
    keeps_backups = schedule.Retention.parse(config.backups.retention) == schedule.Retention()
    keeps = {
        keeps_backups,
        config.backups.archive_retention == 0,
        config.claimant.retention is None,
    }
    assert keeps == {name == "backup-interval"}
    assert config.snapshots.keeps_local_snapshots == (name == "local-snapshot-interval")


def test_restored_application_does_not_take_folder_from_running_owner(production, configured):
    backups, peers = deploy(production, interval=3600.0)
    detail = RestoreSources(backups).select("latest").detail
    note = RestoreSources(backups).ownership_note(detail)
    assert "may still be running" in note and "take-over=true" not in note
    peers.record = Generation(1, "second", Source.BACKUP, (), detail)
    with pytest.raises(errors.BackupError, match="may still be running"):
        backups.build_operations().delete("latest")

    production.catalog.write_heartbeat(owner.Heartbeat(time.time() + 1, 120.0))
    backups.configure_keeper()
    reason = assess(Stored("here", production.catalog.read()), configured[-1].claimant, 1).denial
    assert "since the restore" in reason
