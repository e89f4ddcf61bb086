"""After a change of passphrase, each of the two alone restores what it can read."""

import os
import time

import archive_site
import backup_parts as parts
import pytest
import single_backup
from keeper_unit import Unit

import errors
from backup.catalog.repository import Catalog
from backup.remote import rclone, selection
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.restore import fetch, snapshot_file
from etcd.offline import snapshot
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from keeper import systemd_unit
from support import fake_unit, keeper_config
from support.any_record import replace

OLD = "the first passphrase"
NEW = "the second passphrase"
REFUSALS = (errors.BackupError, RemoteError)

pytestmark = pytest.mark.slow


def ready(remote: rclone.Remote) -> Choice:
    return Choice(selection.RemoteState.READY, remote.settings)


def archive_with(site: archive_site.Site, remote: rclone.Remote, base) -> int:
    """Archive one write through a remote, and return its revision."""
    keeper_config.write_secrets(site.folder, remote=remote.settings)
    site.config = replace(site.config, remote=remote.settings.fingerprint)
    site.start_archiver(base)
    site.wait_archived(revision := site.online.put("/key", "value"))
    site.archiving.close()
    return revision


def test_each_passphrase_restores_what_it_can_read(tmp_path, authority, local):
    def sources(remote: rclone.Remote) -> RestoreSources:
        return RestoreSources(Backups(site.node, ready(remote), archive_site.FOLDER))

    def restore(remote: rclone.Remote, **wanted: str) -> tuple[int, str]:
        chosen = sources(remote).select(**wanted)
        path = fetch.fetch(chosen.detail, tmp_path / str(time.time()), remote, keys=site.keys).path
        return snapshot.verify(path).revision, " ".join(chosen.warnings)

    def refusal(remote: rclone.Remote, **wanted: str) -> str:
        with pytest.raises(REFUSALS) as caught:
            sources(remote).select(**wanted)
        return str(caught.value).replace(str(tmp_path), "")

    old, new = parts.with_passphrase(local, OLD), parts.with_passphrase(local, NEW)
    both = parts.with_passphrase(local, NEW, OLD)
    site = archive_site.Site(tmp_path, authority, old)
    try:
        first = site.back_up(verified=True)
        archive_with(site, old, first)
        for path in (tmp_path / "disk").rglob("*.bin"):
            os.utime(path, (path.stat().st_mtime - 60,) * 2)

        # The keeper has written its first record with the new passphrase, but no backup yet.
        site.catalog = Catalog(both, archive_site.FOLDER, keys=site.keys)
        site.catalog.mark_reverted(1)
        for wanted in ({"time": "latest"}, {"backup_id": "latest"}, {"backup_id": first.id}):
            assert "passphrase" in refusal(new, **wanted)
        assert "newer data" in restore(old, backup_id=first.id)[1]

        time.sleep(1)  # IDs have whole seconds.
        second = site.back_up()
        assert restore(new, time="latest")[0] == second.revision
        last = archive_with(site, both, second)
        assert restore(new, time="latest")[0] == last
        assert "passphrase" in refusal(new, backup_id=first.id)
        assert "passphrase" in refusal(new, time="1h")

        revision, warning = restore(old, backup_id=first.id)
        assert revision == first.revision and "newer data" in warning
        for wanted in ({"time": "latest"}, {"backup_id": "latest"}, {"backup_id": second.id}):
            assert "passphrase" in refusal(old, **wanted)
    finally:
        site.close()


def test_change_takes_a_backup_at_once(etcd, local, tmp_path):
    old = parts.with_passphrase(local, OLD)
    keeper_config.write_secrets(tmp_path, remote=old.settings)
    unit = Unit(etcd, tmp_path, interval=86400.0)
    try:
        first = unit.until(lambda status: status.verification.verified_id).verification.verified_id
        keeper_config.write_secrets(tmp_path, remote=parts.with_passphrase(old, NEW, OLD).settings)
        unit.change(remote="changed")
        second = unit.until(
            lambda status: status.verification.verified_id not in ("", first)
        ).verification.verified_id
    finally:
        unit.keeper.close()
    listing = Catalog(parts.with_passphrase(local, NEW), "here").read()
    assert ([each.id for each in listing.manifests], listing.unreadable) == ([second], {first})


def test_file_name_is_refused_unless_it_encrypts_backups(etcd, local, tmp_path, monkeypatch):
    def configure() -> Backups:
        """Run the hook of a new application."""
        backups = Backups(fake_unit.create(tmp_path), ready(slip), single_backup.FOLDER)
        problems = backups.configure_keeper()
        assert bool(problems) == bool(backups.refusal) == (given[-1] is None)
        return backups

    given = []
    monkeypatch.setattr(Backups, "_keeper_config", lambda *_: keeper_config.build(folder=tmp_path))
    monkeypatch.setattr(systemd_unit, "ensure", lambda *arguments: given.append(arguments[2]))
    slip = parts.with_passphrase(local, "passphrase.txt")
    assert "a file's name" in configure().refusal
    single_backup.take(etcd, slip, tmp_path)
    assert configure().remote().settings == slip.settings


@pytest.mark.usefixtures("rclone_build")
def test_downloaded_object_is_decrypted(etcd, local, tmp_path):
    def read(passphrase: str, previous: str = "") -> int:
        known = parts.with_passphrase(local, passphrase, previous).settings.passphrases
        copy = snapshot_file.copy_database(given, tmp_path / "copy", passphrases=known)
        assert copy.unpacked and os.listdir(copy.path.parent) == [copy.path.name]
        return snapshot.verify(copy.path).revision

    with etcd.client() as client:  # It must fill more than one block of the cipher.
        revision = client.put("/key", os.urandom(100_000).hex())
    single_backup.take(etcd, parts.with_passphrase(local, OLD), tmp_path)
    (stored,) = (tmp_path / "disk").rglob("*.db*.bin")
    given = stored.rename(tmp_path / "downloaded")
    assert read(NEW, OLD) == revision
    for passphrase in (NEW, "off"):
        with pytest.raises(errors.SnapshotError, match="backup-passphrase cannot decrypt"):
            read(passphrase)
    given.write_bytes(given.read_bytes()[:-100])
    with pytest.raises(errors.SnapshotError, match="incomplete"):
        read(OLD)
