"""What releases 1.1 and 1.2 stored about backups and comparisons must read back."""

from __future__ import annotations

import json

import pytest

from backup.catalog import listing
from backup.catalog.manifest import Manifest
from backup.continuity.missing import FolderMemory
from backup.local.catalog import LocalCatalog
from backup.pitr import archive, rebuild
from backup.remote import lsjson, settings
from backup.remote.error_map import RemoteError
from etcd.datadir.root import DataRoot
from etcd.faults import check_reports
from keeper.backups import shared_checks
from relations.peer import schema
from support.any_record import replace
from unit.formats.stored_samples import assert_kept, keys_beside, load, rewrite, samples


def backup_beside(path) -> Manifest:
    return Manifest.from_json(path.with_name("manifest.json").read_text())


@samples("local-snapshots")
def test_stored_local_snapshot_is_listed(path):
    (found,) = LocalCatalog("etcd/0", path.parent).read().manifests
    backup = backup_beside(path)
    assert (found.id, found.sha256) == (f"local-{backup.id}", backup.sha256)


@samples("folders")
def test_stored_folder_memory_notices_an_empty_folder(path):
    memory = FolderMemory(path, settings.from_config("/mnt/backups", ""), "prod")
    assert memory.name in path.with_name("databag-cluster-app.json").read_text()
    assert memory.read("").is_lost(listing.Listing(()))
    assert not memory.read("").is_lost(listing.Listing(()).with_backup(backup_beside(path)))


@samples("reverted-name.txt")
def test_stored_revert_marker_names_its_cluster(path):
    marker = lsjson.RemoteObject(path.read_text(), 1, 1.0)
    assert listing.build_listing([marker], {}, 1.0).reverted == {backup_beside(path).cluster_id}


@samples("compared.json")
def test_published_local_snapshot_is_listed(path):
    """Only the releases that wrote `compared.json` published their snapshots."""
    text = json.loads(load(path.with_name("databag-cluster-unit.json"))["extras"])
    text = text["local-snapshots"]
    found = LocalCatalog("etcd/1", None, {"etcd/0": text}).read()
    (entry,), (backup,) = json.loads(text)["snapshots"], found.manifests
    assert (found.local[backup.id].unit, found.local[backup.id].path) == ("etcd/0", entry["path"])
    plain = replace(backup, id=backup.id.removeprefix("local-"))
    assert_kept(entry["manifest"], plain.to_json())


@samples("compared.json")
def test_stored_comparisons_are_read_back(path):
    assert_kept(path.read_text(), rewrite(shared_checks.FILE, path))
    backup = backup_beside(path)
    assert shared_checks.FILE.at(path).read().agreed.hash == backup.cluster_hash


@samples("data-check.json")
def test_stored_data_check_is_read_back(path, tmp_path, monkeypatch):
    assert check_reports.FILE.path.name == path.name
    monkeypatch.setattr(check_reports.FILE, "path", path)
    report = check_reports.FILE.read()
    monkeypatch.setattr(check_reports.FILE, "path", tmp_path / path.name)
    check_reports.write(report)
    assert_kept(load(path), load(tmp_path / path.name))


@samples("current")
def test_stored_mark_of_an_unchecked_copy_is_read_back(path):
    assert DataRoot(path.parent).is_unchecked_copy()


@samples("planned-restore.json")
def test_restore_without_a_segment_list_finds_its_segments_by_their_digest(path):
    """Release 1.2 stored `segment_set`, which is now ignored."""
    assert load(path)["detail"]["segment_set"]
    detail = schema.decode_generation(path.read_text()).detail
    planned = archive.Segment.parse(path.with_name("segment-name.txt").read_text())
    other = replace(planned, digest="0" * 32, last=99)
    plan = (keys_beside(path), 77, detail.revision, detail.segments, detail.segment_list)
    assert rebuild._planned_segments((other, planned), *plan) == (planned,)
    with pytest.raises(RemoteError):
        rebuild._planned_segments((other,), *plan)
