"""Backups of a real etcd while `backup-passphrase` is set, changed, mistyped and lost."""

import os
import pathlib
import re
import subprocess
import time

import archive_site
import backup_parts as parts
import pytest
import single_backup
from keeper_unit import Unit, write

from backup import keeper_files
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import rclone, selection
from backup.remote.encryption import Encryption
from backup.remote.selection import Choice
from backup.restore import fetch
from backup.standby.documents import Documents, Notice
from cluster.model.role_record import Order
from etcd.offline import snapshot
from hook.backups import manager
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from keeper import host, systemd_unit
from keeper.backups import copy_policy, policy
from machine import processes
from support import fake_unit, keeper_config
from support.any_record import replace

OLD = "the first passphrase"
NEW = "the second passphrase"
OWNER = {"application": "etcd", "model": "model", "model_uuid": "01234567"}
GUIDE = pathlib.Path(__file__).parents[3] / "docs/how-to/encrypt-backups.md"

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("rclone_build")]


def ready(remote: rclone.Remote) -> Choice:
    return Choice(selection.RemoteState.READY, remote.settings)


@pytest.fixture
def stored(s3_server, bucket):
    """Return a function that gives the files in the bucket."""
    return lambda: [each for each in (s3_server.folder / bucket).rglob("*") if each.is_file()]


def test_plain_rclone_decrypts_a_backup_by_the_manual(etcd, s3, s3_server, bucket, tmp_path):
    remote = parts.with_passphrase(s3, NEW, OLD)
    for earlier in (s3, parts.with_passphrase(s3, OLD)):
        single_backup.take(etcd, earlier, tmp_path)
        time.sleep(1)  # IDs have whole seconds.
    revision = write(etcd)
    manifest = single_backup.take(etcd, remote, tmp_path)
    (tmp_path / "passphrase.txt").write_text(f"\r\n\ufeff {NEW}\u00a0\r\n\r\n")
    (tmp_path / "rclone.conf").write_text(s3.settings.config.replace("[s3]", "[store]"))
    (tmp_path / "ca.pem").write_text(s3_server.ca)
    commands = re.findall(r"(?s)```bash\n(export RCLONE.*?)```", GUIDE.read_text())[0]
    commands = commands.replace("my-bucket", bucket).replace("production", single_backup.FOLDER)
    environment = {"PATH": processes.PATH, "SSL_CERT_FILE": "ca.pem", "HOME": str(tmp_path)}
    command = ["bash", "-euo", "pipefail", "-c", commands]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True, timeout=60)
    (found,) = (tmp_path / "decrypted").iterdir()
    assert found.name == manifest.file
    if manifest.compression:
        subprocess.run([manifest.compression, "-dq", found], check=True, timeout=60)
    assert snapshot.verify(found.with_name(f"{manifest.id}.db")).revision == revision


def test_archive_has_no_gap_across_two_changes(tmp_path, authority, s3, stored):
    site = archive_site.Site(tmp_path, authority, s3)
    try:
        base = site.back_up(verified=True)
        for remote in (s3, parts.with_passphrase(s3, OLD), parts.with_passphrase(s3, NEW, OLD)):
            keeper_config.write_secrets(tmp_path, remote=remote.settings)
            site.config = replace(site.config, remote=remote.settings.fingerprint)
            site.start_archiver(base)
            for _ in range(2):  # The second segment goes through rclone's daemon.
                site.wait_archived(revision := site.online.put("/key", "value"))
    finally:
        site.close()
    assert len({path.parent for path in stored() if ".seg" in path.name}) == 3
    backups = manager.Backups(site.node, ready(remote), archive_site.FOLDER)
    detail, _ = RestoreSources(backups).find_recovery_source()
    rebuilt = fetch.fetch(detail, tmp_path / "fetched", remote, keys=site.keys)
    assert snapshot.verify(rebuilt.path).revision == revision

    for wrong, word in ((s3, "missing"), (parts.with_passphrase(s3, f"{NEW}!"), "wrong")):
        Catalog(remote, archive_site.FOLDER).update_manifest(base)
        node = fake_unit.create(tmp_path, settings=Settings(cluster_name=archive_site.FOLDER))
        backups = manager.Backups(node, ready(wrong), archive_site.FOLDER)
        detail, why = RestoreSources(backups).find_recovery_source()
        assert detail is None and f"passphrase is {word}" in why


def test_keeper_encrypts_both_remotes_and_expires_clear_text(
    etcd, s3, stored, tmp_path, monkeypatch
):
    monkeypatch.setattr(policy, "_MIN_LISTING_INTERVAL", 0.0)
    monkeypatch.setattr(policy, "_MAX_LISTING_INTERVAL", 1.0)
    monkeypatch.setattr(copy_policy, "LIST_INTERVAL", 1.0)
    remotes = {"remote": s3.child("first"), "copy": s3.child("second")}

    def configure(remotes: dict[str, rclone.Remote]) -> None:
        keeper_config.write_secrets(tmp_path, **{k: v.settings for k, v in remotes.items()})

    configure(remotes)
    unit = Unit(etcd, tmp_path, interval=3600.0, copy="copy", **OWNER)
    try:
        assert unit.until(lambda status: status.secondary.copies == 1).folder.clear_text == 0
        configure(remotes := {k: parts.with_passphrase(v, NEW) for k, v in remotes.items()})
        unit.change(remote="encrypted", copy="encrypted")
        unit.until(lambda status: status.folder.clear_text == 1)
        write(etcd, "after the passphrase was set")
        with etcd.client() as client:
            made = host.EtcdAccess(unit.folder / "lock").back_up(
                unit.config, client, remotes["remote"]
            )
        unit.change(retention="last=1", interval=1.0)
        unit.until(
            lambda status: (
                status.verification.verified_id == made.id and not status.folder.clear_text
            )
        )
        unit.until(lambda _: all(path.suffix == ".bin" for path in stored()))
    finally:
        unit.keeper.close()
    for remote in remotes.values():
        listing = Catalog(remote, "here").read()
        assert [each.id for each in listing.manifests] == [made.id] and listing.owner
    assert all(path.read_bytes().startswith(b"RCLONE\0\0") for path in stored())


def test_running_cluster_keeps_the_passphrases_that_its_backups_need(
    etcd, s3, stored, tmp_path, monkeypatch
):
    monkeypatch.setattr(manager.Backups, "_keeper_config", lambda *_: keeper_config.build())
    given = []
    monkeypatch.setattr(systemd_unit, "ensure", lambda *arguments: given.append(arguments))

    def configure(remote: rclone.Remote) -> str:
        """Return the status, and check that the copies use the keeper's passphrases."""
        choices = ready(remote), single_backup.FOLDER, ready(remote.child("copies"))
        problems = manager.Backups(fake_unit.create(tmp_path), *choices).configure_keeper()
        keeper_files.update(keeper_files.SECRETS, remote=(settings := given[-1][2]))
        assert given[-1][5].passphrases == settings.passphrases
        assert (settings == remote.settings) == (not problems)
        return problems[0].message if problems else ""

    old, new = parts.with_passphrase(s3, OLD), parts.with_passphrase(s3, NEW)
    both = parts.with_passphrase(s3, NEW, OLD)
    assert configure(old) == ""
    first = single_backup.take(etcd, old, tmp_path)
    assert "passphrase is missing" in configure(s3)
    assert "passphrase is wrong" in configure(new)
    assert configure(both) == ""
    for path in stored():
        os.utime(path, (path.stat().st_mtime - 60,) * 2)
    second = single_backup.take(etcd, both, tmp_path)
    assert "field previous" in configure(new)

    assert Catalog(both, single_backup.FOLDER).read().encrypted_as(Encryption.PREVIOUS) == [
        first.id
    ]
    partly = Catalog(new, single_backup.FOLDER).read()
    assert (partly.manifests, partly.unreadable) == ((second,), {first.id})
    Catalog(both, single_backup.FOLDER).delete(first)
    assert configure(new) == ""


@pytest.mark.parametrize("passphrase", ["off", OLD])
def test_primary_reads_the_order_of_a_standby_with_a_newer_passphrase(s3, passphrase):
    keys = Keys().rotated(time.time())
    primary = Documents(parts.with_passphrase(s3, passphrase), "here", keys)
    standby = Documents(parts.with_passphrase(s3, NEW, OLD), "here", keys)
    primary.write_notice(notice := Notice("export"))
    assert standby.read_notice() == notice
    standby.write_promotion(order := Order("standby", "far", 1.0))
    assert primary.read_promotion() == order
