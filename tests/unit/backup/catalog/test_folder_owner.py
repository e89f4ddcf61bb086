"""Which application may write to a folder on the remote."""

from __future__ import annotations

import json

import pytest

from backup.catalog import owner
from backup.catalog.listing import Listing, build_listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant, find_access
from backup.remote import lsjson
from support import memory_store
from support.any_record import replace
from unit.backup.sample_manifests import NOW, manifest

OURS = Claimant("etcd", "prod", "01234567-89ab", "token", "")
THEIRS = owner.FolderOwner("etcd", "stage", "76543210-89ab", "abc", "theirs")
NOBODYS = Listing(())


def denial(claimant: Claimant, listing: Listing, folder: str, cluster_id: int) -> str:
    return find_access(claimant, listing, folder, cluster_id).denial


def listed(*manifests: Manifest, by: owner.FolderOwner | None = None) -> Listing:
    return Listing(manifests, owner=by, has_owner_file=by is not None, listed_at=NOW + 86400)


def test_error_for_foreign_folder_suggests_take_over():
    refused = denial(OURS, listed(by=THEIRS), "shared", 0xDEF)
    assert "application etcd of model stage (76543210)" in refused
    assert "juju run etcd/leader create-backup take-over=true" in refused
    assert "cluster-name" in refused


@pytest.mark.parametrize(
    "changes",
    [
        {"application": "etcd", "model_uuid": "01234567-89ab"},  # our earlier generation
        {"cluster_id": "def"},
        {"cluster_id": "c0de"},
    ],
)
def test_own_or_continued_folder_is_writable(changes):
    heir = replace(OURS, continues="c0de")
    by = replace(THEIRS, **changes)
    assert denial(heir, listed(by=by), "shared", 0xDEF) == ""


@pytest.mark.parametrize(("lost", "denied"), [("db", True), ("json", False)])
def test_namesake_does_not_get_a_folder_whose_only_backup_is_damaged(lost, denied):
    """A snapshot without a manifest is only a failed upload."""
    store = memory_store.Store()
    catalog = memory_store.folder(store)
    catalog.write_owner(replace(OURS, token="earlier").to_owner(7))
    del store.objects[f"here/snapshots/{memory_store.add(store, 0, 5).id}.{lost}"]
    assert bool(denial(OURS, catalog.read(), "here", 0xDEF)) is denied


def may_inherit(listing: Listing, at: float, owner_wrote_at: int = int(NOW)) -> bool:
    """Return whether an application that restored a backup of `THEIRS` may write at a time."""
    heir = replace(OURS, continues="abc", owner_wrote_at=owner_wrote_at)
    return not denial(heir, replace(listing, listed_at=at), "shared", 0xDEF)


def beating(at: float) -> Listing:
    return replace(listed(by=THEIRS), heartbeat=owner.Heartbeat(at, 120.0))


@pytest.mark.parametrize("owner_wrote_at", [int(NOW), 0], ids=["recorded", "earlier revision"])
def test_folder_is_inherited_after_missed_heartbeats(owner_wrote_at):
    assert not may_inherit(beating(NOW), NOW + 240, owner_wrote_at)
    assert may_inherit(beating(NOW), NOW + 270, owner_wrote_at)


def test_owner_still_running_after_the_restore_keeps_the_folder():
    """Otherwise a forgotten test restore would take the folder during the owner's next outage."""
    assert not may_inherit(beating(NOW + 120), NOW + 86400)


def test_owner_keeps_the_folder_during_a_slow_backup():
    slow = replace(manifest(NOW - 3600), duration=900.0)
    assert not may_inherit(replace(beating(NOW), manifests=(slow,)), NOW + 1800)


@pytest.mark.parametrize("by", [THEIRS, None], ids=["owner file", "no owner file"])
def test_backup_times_replace_heartbeats_if_owner_sends_none(by):
    backups = (
        replace(manifest(at), cluster_id=0xABC, token="theirs", duration=0.0)
        for at in (NOW, NOW - 600)
    )
    listing = listed(*backups, by=by)
    assert not may_inherit(listing, NOW + 1200)
    assert may_inherit(listing, NOW + 1230)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{"at": 5.0, "format": 1, "period": 120.0}', owner.Heartbeat(5.0, 120.0)),
        ('{"at": 5.0, "fo', owner.Heartbeat(NOW)),
    ],
    ids=["intact", "interrupted"],
)
def test_heartbeat_is_listed(text, expected):
    entry = lsjson.RemoteObject("heartbeat.json", len(text), NOW)
    found = build_listing([entry], {entry.name: text}, NOW + 9)
    assert (found.heartbeat, found.problems) == (expected, ())


def test_newest_backup_determines_owner_if_owner_file_is_missing():
    other = manifest(NOW, token="x")
    assert denial(OURS, NOBODYS, "shared", 1) == ""
    assert "another cluster" in denial(OURS, listed(other), "shared", 1)
    assert denial(OURS, listed(other), "prod-01234567/etcd", 1), "a name is not an identity"
    restored = replace(OURS, generation=other.generation + 1)
    assert not denial(restored, listed(other), "prod-01234567/etcd", 1), "from the first release"
    assert denial(OURS, listed(other), "shared", other.cluster_id) == ""
    assert denial(OURS, listed(replace(other, token="token")), "shared", 1) == ""
    sealed = replace(listed(other), authentic=frozenset({other.id}))
    assert denial(OURS, sealed, "shared", 1) == ""
    continuing = replace(OURS, continues=f"{other.cluster_id:x}")
    assert denial(continuing, listed(other), "shared", 1) == ""


def test_unreadable_owner_file_denies_access():
    unknown = Listing((), has_owner_file=True)
    assert denial(OURS, unknown, "shared", 1)


def test_unknown_application_is_not_checked():
    assert denial(Claimant(), listed(by=THEIRS), "shared", 1) == ""


def test_owner_round_trip():
    mine = OURS.to_owner(0xABC)
    assert owner.FolderOwner.from_json(mine.to_json()) == mine
    assert mine.cluster_id == "abc"


@pytest.mark.parametrize(
    "change",
    [
        {"format": 2},
        {"application": 5},
        {"model": "\x1b[31m"},
        {"token": "t" * 300},
        {"model": None},
    ],
)
def test_invalid_owner_is_rejected(change):
    text = json.dumps({**json.loads(THEIRS.to_json()), **change})
    with pytest.raises(ValueError):
        owner.FolderOwner.from_json(text)


OWNER_PATH = "shared/snapshots/owner.json"
HEIR = replace(THEIRS, token=THEIRS.token[::-1])  # Its record has the same size.


@pytest.fixture
def cached(tmp_path):
    """Return a store with an old owner file, and a catalog that has read it."""
    store = memory_store.Store()
    folder = Catalog(store, "shared", tmp_path)  # type: ignore[arg-type]
    folder.write_owner(THEIRS)
    folder.write_heartbeat(owner.Heartbeat(5000.0, 120.0))
    store.times.update({OWNER_PATH: 1000.0, "shared/snapshots/heartbeat.json": 5001.0})
    assert folder.read().owner == THEIRS
    store.downloads.clear()
    return store, folder


def test_unchanged_folder_is_only_listed(cached):
    store, folder = cached
    found = folder.read(heartbeat=False)
    assert (found.owner, found.heartbeat.at, store.downloads) == (THEIRS, 5001.0, [])
    assert folder.read().heartbeat == owner.Heartbeat(5000.0, 120.0)


def test_cache_is_not_used_for_other_settings(cached, tmp_path):
    store, _ = cached
    store.objects[OWNER_PATH] = HEIR.to_json().encode()
    store.settings = replace(store.settings, path="/other")
    assert Catalog(store, "shared", tmp_path).read().owner == HEIR


def test_cached_file_that_lost_its_content_is_downloaded_again(cached, tmp_path):
    for path in (tmp_path / "objects").iterdir():
        path.write_bytes(b"")
    assert cached[1].read().owner == THEIRS


@pytest.mark.parametrize(
    "times", [(0.0, 0.0), (5000.0, 5000.0), (1000.0, 1001.0)], ids=["none", "recent", "changed"]
)
def test_new_owner_of_the_same_size_is_read(cached, times):
    store, folder = cached
    for claimed, at in zip((THEIRS, HEIR), times, strict=True):
        folder.write_owner(claimed)
        store.times[OWNER_PATH] = at
        assert folder.read().owner == claimed
