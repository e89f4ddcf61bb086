"""Operator commands on a folder of backups."""

from __future__ import annotations

import pytest

import errors
from backup import verify, worker
from backup.admin import operations, output
from backup.catalog import listing as backup_listing
from backup.catalog import owner
from backup.catalog.listing import Listing
from backup.catalog.signing import Keys
from backup.remote import lsjson
from backup.restore import fetch
from backup.verify import Verification
from commands.backups import list_backups
from support import memory_store
from support.any_record import replace
from unit.backup.fixed_catalog import CLAIMANT
from unit.backup.sample_manifests import NOW, manifest, signed_manifests

THEIRS = owner.FolderOwner("etcd", "stage", "76543210-89ab", "abc", "theirs")


def test_delete_is_rejected_in_a_foreign_folder(ours):
    commands, folder = ours
    folder.listing = Listing((manifest(), manifest(NOW - 60)), owner=THEIRS, has_owner_file=True)
    with pytest.raises(errors.BackupError, match="belongs to application etcd of model stage"):
        commands.delete("latest")
    assert folder.deleted == []
    folder.listing = replace(folder.listing, owner=CLAIMANT.to_owner(1))
    commands.delete("latest")
    assert folder.deleted == [folder.listing.manifests[0].id]


def test_store_is_not_blamed_for_backups_that_no_keeper_has_pruned(ours):
    commands, folder = ours
    folder.listing = Listing((manifest(NOW - 3600), manifest(NOW - 7200)))
    assert commands.recovery_points().listing.problems == ()


def test_listing_shows_which_backups_are_authentic(ours):
    one, other = manifest(NOW, revision=9), manifest(NOW - 60, revision=8)
    keys = Keys().rotated(NOW)
    there = [lsjson.RemoteObject(m.file, m.stored_size, NOW) for m in (one, other)]
    there += [lsjson.RemoteObject(f"{m.id}.json", 500, NOW) for m in (one, other)]
    found = signed_manifests(one, keys=keys) | signed_manifests(other, keys=Keys().rotated(NOW))
    listing = backup_listing.build_listing(there, found, NOW, keys)
    shown = list_backups.format_backups(listing)
    (ours,) = (line for line in shown.splitlines() if one.id in line)
    (others,) = (line for line in shown.splitlines() if other.id in line)
    assert "unsigned" not in ours and "| unsigned " in others
    assert [record["authentic"] for record in output.records(listing)] == [True, False]


def test_verifying_a_backup_keeps_its_archive_verification_time(tmp_path, monkeypatch):
    """Otherwise EtcdArchiveNotProven would fire until the next write."""
    store, keys = memory_store.Store(), Keys().rotated(NOW)
    made = memory_store.add(store, 0, 30, keys, verified_at=None)
    commands = operations.Operations(
        remote=store,  # type: ignore[arg-type]
        folder="here",
        about=None,
        workdir=tmp_path,
        cluster=worker.Cluster((), "", None),  # type: ignore[arg-type]
        keys=keys,
    )

    def verify_meanwhile(*_: object, **__: object) -> Verification:
        memory_store.folder(store, keys).write_manifest(replace(made, archive_verified_at=5.0))
        return Verification(30, 1, 7, 1, None, 1.0, 1)

    monkeypatch.setattr(fetch, "fetch", lambda *_, **__: fetch.Fetched(tmp_path))
    monkeypatch.setattr(verify, "verify_snapshot", verify_meanwhile)
    commands.verify("latest")
    (found,) = memory_store.folder(store, keys).read().manifests
    assert found.archive_verified_at and found.verified_at and found.hash == 7
