"""Local snapshots, the folder memory and the revert marker of release 1.1 must read back."""

from __future__ import annotations

import pathlib

from backup.catalog import listing
from backup.catalog.manifest import Manifest
from backup.continuity.missing import FolderMemory
from backup.local.catalog import LocalCatalog
from backup.remote import lsjson, settings

SAMPLES = pathlib.Path(__file__).parent / "samples/6d034506"
BACKUP = Manifest.from_json((SAMPLES / "manifest.json").read_text())


def test_stored_local_snapshot_is_listed():
    (found,) = LocalCatalog("etcd/0", SAMPLES).read().manifests
    assert (found.id, found.sha256) == (f"local-{BACKUP.id}", BACKUP.sha256)


def test_stored_folder_memory_notices_an_empty_folder():
    memory = FolderMemory(SAMPLES / "folders", settings.from_config("/mnt/backups", ""), "prod")
    assert memory.name in (SAMPLES / "databag-cluster-app.json").read_text()
    assert memory.read("").is_lost(listing.Listing(()))
    assert not memory.read("").is_lost(listing.Listing(()).with_backup(BACKUP))


def test_stored_revert_marker_names_its_cluster():
    marker = lsjson.Entry((SAMPLES / "reverted-name.txt").read_text(), 1, 1.0)
    assert listing.build_listing([marker], {}, 1.0).reverted == {BACKUP.cluster_id}
