"""A keeper and its archiver on S3 keep `store_rules`, and those rules notice a breach."""

import contextlib
import time

import pytest
import store_rules
from keeper_unit import Unit, write

from backup import archiver_status
from backup.catalog.signing import Keys
from backup.remote import rclone
from support import keeper_config
from support.any_record import replace


@pytest.fixture
def deploy(etcd, tmp_path):
    """Return a function that starts the keeper of an application with an archive."""
    with contextlib.ExitStack() as stack:

        def start(name: str, remote: rclone.Remote) -> Unit:
            keys, folder = Keys().rotated(time.time()), tmp_path / name
            folder.mkdir()
            keeper_config.write_secrets(folder, remote=remote.settings, keys=keys)
            identity = {"application": name, "model": "m", "model_uuid": name, "token": name}
            options = {"interval": 3600.0, "archive_interval": 0.1, "verify_every": 0}
            unit = Unit(etcd, folder, keys=keys.fingerprint, **identity, **options)
            stack.callback(unit.keeper.close)
            return unit

        yield start


def test_backup_and_segments_are_encrypted(etcd, encrypted, s3_server, bucket, deploy):
    unit = deploy("etcd", encrypted)
    unit.until(lambda status: status.backups.newest)
    archiver = archiver_status.FILE.beside(unit.folder / "status.json")
    for _ in range(2):  # Only the later segments go through the rclone daemon.
        revision = write(etcd)
        unit.until(lambda _, revision=revision: archiver.read().stored >= revision)
    unit.keeper.close()
    stored = [path for path in (s3_server.folder / bucket).rglob("*") if path.is_file()]
    assert sum(".seg" in path.name for path in stored) >= 2
    assert [path for path in stored if not path.read_bytes().startswith(b"RCLONE\0\0")] == []


@pytest.mark.slow
def test_denied_keeper_changes_no_object(etcd, s3, s3_server, bucket, deploy):
    owner = deploy("etcd", s3)
    owner.until(lambda status: status.backups.newest)
    owner.keeper.close()
    # The folder is then that of another application, and of another cluster.
    catalog = owner.config.storage.catalog(s3)
    (backup,) = catalog.read().manifests
    catalog.write_manifest(replace(backup, cluster_id=1))
    catalog.write_owner(replace(catalog.read_owner(), cluster_id="1", clusters=("1",)))

    def read_store() -> dict:
        found = (s3_server.folder / bucket).rglob("*")
        return {path: path.read_bytes() for path in found if path.is_file()}

    before = read_store()
    other = deploy("drill", s3)
    other.until(lambda status: status.folder.write_denial)
    write(etcd)
    other.step()
    other.keeper.close()
    assert read_store() == before


def test_upload_in_clear_text_is_noticed(encrypted, s3_server, bucket, monkeypatch):
    folder = s3_server.folder / bucket
    (folder / "earlier.json").write_text('{"format": 1}')
    rule = store_rules.NoClearText(monkeypatch, [folder])
    encrypted.child("archive")
    assert rule.find_violations() == []
    (leaked := folder / "leaked.seg").write_bytes(b"\x1f\x8b\x08")
    assert rule.find_violations() == [f"{leaked} is in clear text"]
    (folder / "earlier.json").unlink()
    leaked.unlink()
