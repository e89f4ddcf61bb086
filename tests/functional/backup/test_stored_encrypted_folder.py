"""An encrypted folder that release 2.0 wrote opens whole."""

import shutil

import backup_parts as parts

from backup.catalog.repository import Catalog
from backup.remote import rclone
from backup.remote import settings as remote_settings
from unit.formats.stored_samples import SAMPLES, keys_beside


def test_encrypted_folder_with_editions_is_read(tmp_path):
    release = SAMPLES / "1ae645d2"
    shutil.copytree(release / "encrypted", tmp_path / "store")
    plain = rclone.Remote(remote_settings.from_config(str(tmp_path / "store"), ""))
    remote = parts.with_passphrase(plain, "placeholder passphrase")
    catalog = Catalog(remote, "here", keys=keys_beside(release / "manifest.json"))
    listing = catalog.read()
    (backup,) = listing.signed
    assert backup.verified_at is not None, "only the edition has the verification"
    assert listing.owner.retention.backups == "last=30"
    assert listing.deletions.ids == (backup.id.replace("r77", "r70"),)
    stored = catalog.remote.child("snapshots").get_bytes(backup.file, 100)
    assert stored == b"placeholder snapshot"
