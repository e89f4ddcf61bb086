"""The promise, the keeper and `restore` after a loss on the remote, with real etcd and rclone."""

import contextlib
import os
import re
import shutil
import subprocess
import time
import types

import archive_site
import backup_parts as parts
import keeper_unit
import pytest

import errors
from backup import archiver_status, create, keeper_files
from backup.admin import current_status
from backup.pitr import journal
from backup.pitr.archive import Archive
from backup.remote import rclone
from backup.remote import settings as remote_settings
from commands.recovery import restore_source
from etcd.admin import check_request
from hook.context.settings import Settings
from keeper.backups import policy
from support import keeper_config, waiting
from support.any_record import replace
from support.unit_records import make_unit

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def folders(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper_files, "FOLDERS", tmp_path / "folders")


@pytest.fixture
def member(tmp_path, authority):
    (tmp_path / "etcd").mkdir()
    (started,) = parts.cluster(tmp_path / "etcd", authority, heartbeat_ms=50, election_ms=500)
    yield started
    started.stop()


def wait_archived(unit, revision: int) -> None:
    file = archiver_status.FILE.beside(unit.folder / "status.json")
    unit.until(lambda _: file.read().stored >= revision)


def spoil(archive: Archive, revision: int, fault: str) -> None:
    """Delete the segment that has a revision, or overwrite it with as many wrong bytes."""
    (found,) = (each for each in archive.list_segments() if each.first <= revision <= each.last)
    if fault == "deleted":
        archive.delete([found])
    else:
        archive.remote.put_bytes(found.name, bytes(found.size))


@pytest.mark.parametrize(
    ("fault", "position", "noticed_by"),
    [
        ("deleted", 1, "keeper"),
        ("deleted", 2, "health"),
        ("damaged", 1, "keeper"),
        ("deleted", 2, "probe"),
    ],
)
def test_hole_lowers_the_promise_until_a_backup_closes_it(
    tmp_path, member, s3, monkeypatch, fault, position, noticed_by
):
    monkeypatch.setattr(policy, "_MIN_BACKUP_GAP", 0.0)
    for name in ("TIMEOUT", "ARCHIVE_TIMEOUT"):
        monkeypatch.setattr(current_status, name, waiting.TIMEOUT)
    keeper_config.write_secrets(tmp_path, remote=s3.settings)
    unit = keeper_unit.Unit(member, tmp_path, interval=3600.0, archive_interval=1.0)
    with contextlib.closing(unit.keeper), member.client() as client:
        status = unit.until(
            lambda status: status.verification.verified_id and status.archive.checked_at
        )
        cluster_id = client.status().cluster_id
        writes = []
        for number in range(3):
            writes.append((client.put(f"/{number}", "x"), time.time()))
            wait_archived(unit, writes[-1][0])
        revision, acknowledged_at = writes[position]
        with unit.keeper._election.keep_alive():
            whole = current_status.read(unit.config, status, cluster_id).promise
            time.sleep(5 if fault == "damaged" else 0)  # An early overwrite looks like the upload.
            spoil(Archive(s3, unit.config.storage.folder), revision, fault)
            lowered = current_status.read(unit.config, status, cluster_id).promise
        assert whole.revision == writes[-1][0] and not whole.hole_end
        assert lowered.revision == revision - 1
        assert status.backups.newest_at <= lowered.until < acknowledged_at

        hooks = unit.triggered
        if noticed_by == "health":
            check_request.send(client)
        elif noticed_by == "probe":  # The archive is large, so it is not listed for hours.
            monkeypatch.setattr(journal, "is_large", lambda _: True)
            monkeypatch.setattr(journal, "check_interval", lambda _: 3600.0)
            monkeypatch.setattr(journal, "PROBE_INTERVAL", 1.0)
        else:
            monkeypatch.setattr(journal, "CHECK_INTERVAL", 1.0)
        status = unit.until(lambda status: status.backups.newest_revision >= writes[-1][0])
        assert unit.triggered >= hooks + 2, "the status shows the hole, and then its end"
        assert not status.backup_reason and status.folder.count == 2
        assert status.losses.vanished_segments == (fault == "deleted")
        closed = current_status.read(unit.config, status, cluster_id).promise
        assert closed.revision >= writes[-1][0] and not closed.hole_end


def test_lower_retention_makes_room_on_a_full_store(tmp_path, member, full_disk):
    def resize(size: int) -> None:
        subprocess.run(["mount", "-o", f"remount,size={size}", full_disk], check=True, timeout=60)

    resize(64 << 20)
    config = f"[disk]\ntype = alias\nremote = {full_disk}\n"
    remote = rclone.Remote(remote_settings.from_config("disk:backups", config))
    keeper_config.write_secrets(tmp_path, remote=remote.settings)
    unit = keeper_unit.Unit(member, tmp_path, retention="last=99", verify_every=0)
    with contextlib.closing(unit.keeper), member.client() as client:
        client.put("/large", os.urandom(900_000))
        # A backup's size varies, because the database's free pages can hold copies of that value.
        unit.until(lambda status: client.put("/key", "x") and status.folder.count >= 4)
        resize(shutil.disk_usage(full_disk).used + 400_000)
        full = unit.until(
            lambda status: client.put("/key", "x") and "is full" in status.scheduler.error
        )
        unit.change(retention="last=1")
        status = unit.until(lambda status: status.backups.newest != full.backups.newest)
        assert (
            not status.scheduler.error
            and status.backups.newest_revision > full.backups.newest_revision
        )


@pytest.fixture
def site(tmp_path, authority, local):
    with contextlib.closing(archive_site.Site(tmp_path, authority, local)) as made:
        made.peers.published = make_unit("etcd/0", token="one")
        made.operations = replace(made.operations, about=create.Origin("etcd/0", tmp_path))
        made.online.put("/first", "x")
        yield made


def choose(site, **params):
    charm = types.SimpleNamespace(build_backups=lambda _: site.backups)
    with restore_source.open_source(charm, site.node, params) as source:
        return source


def test_restore_has_the_archiver_save_the_last_writes(site):
    site.start_archiver(site.back_up(verified=True), interval=3600.0)
    revision = site.online.put("/last", "x")
    preview = choose(site, time="latest", **{"dry-run": True})
    assert preview.detail.revision < revision and "first saves" in " ".join(preview.notes)
    source = choose(site, time="latest")
    assert source.detail.revision == revision and source.fingerprint == preview.fingerprint
    assert len(site.catalog.read().manifests) == 1


def test_restore_saves_a_running_cluster_despite_a_damaged_segment(site):
    site.start_archiver(site.back_up(verified=True))
    site.wait_archived(revision := site.online.put("/last", "x"))
    spoil(site.operations.archive(), revision, "damaged")
    assert choose(site, time="latest").detail.revision == revision


def test_restore_stops_at_a_hole_if_no_cluster_is_left(site):
    site.start_archiver(site.back_up(verified=True))
    site.wait_archived(reached := site.online.put("/reached", "x"))
    site.wait_archived(lost := site.online.put("/lost", "x"))
    site.archiving.close()
    site.member.stop()
    spoil(site.operations.archive(), lost, "damaged")
    with pytest.raises(errors.Error, match=f"The remote had revision {lost}") as stopped:
        choose(site, time="latest")
    assert re.findall(r"restore revision=(\d+) dry-run=true", str(stopped.value)) == [str(reached)]


@pytest.mark.parametrize("obstacle", ["scheduled backups are off", "the cluster has no keys"])
def test_restore_stops_if_the_last_writes_are_not_saved(site, obstacle):
    backup = site.back_up(verified=True)
    site.node.state.settings = Settings(
        archive=False, backup_interval=3600.0 * ("keys" in obstacle)
    )
    site.etcdctl("del", "/first")
    with pytest.raises(errors.Error, match=f"{obstacle}.*backup-id={backup.id} dry-run=true"):
        choose(site, time="latest")
    assert len(site.catalog.read().manifests) == 1
