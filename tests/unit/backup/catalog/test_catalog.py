"""Manifests, listings and the catalog: parsing, ordering, signatures and interrupted uploads."""

from __future__ import annotations

import json

import hypothesis
import hypothesis.strategies as st
import pytest

from backup import schedule
from backup.admin.operations import select
from backup.catalog import listing as backup_listing
from backup.catalog import owner, repository
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest, new_id, parse_id
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity.assessment import Stored, assess
from backup.remote import error_map, lsjson
from backup.remote.error_map import RemoteError
from errors import BackupError
from support import memory_store
from support.any_record import replace
from unit.backup.sample_manifests import (
    CONTENT,
    KEYS,
    NOW,
    entries,
    manifest,
    signed_manifests,
    texts,
)


def trusted_verified(listing: Listing) -> Manifest | None:
    return assess(Stored("here", listing), Claimant()).verified


def test_backup_id_is_parsed():
    assert parse_id(new_id(NOW, 3, 1200)) == ("2026-11-18T11:06:40Z", 3, 1200)
    with pytest.raises(ValueError, match="not a backup ID"):
        parse_id("20261118T110640Z-g3-r-abcdef")


def test_latest_and_proven_agree_despite_a_wrong_clock():
    """A restored cluster has higher revisions, even if its backup is dated earlier."""
    replaced = manifest(revision=10, verified_at=NOW)
    restored = manifest(revision=5000, cluster_id=2, verified_at=NOW)
    listing = Listing((replaced, restored), authentic=frozenset({replaced.id, restored.id}))
    assert select(listing, "latest") == select(listing, "proven") == restored


def test_manifest_round_trip():
    for each in (manifest(), manifest(verified_at=NOW), manifest(hash=1, hash_compacted=-1)):
        assert Manifest.from_json(each.to_json()) == each


def test_manifest_without_high_field_falls_back_to_its_revision():
    raw = json.loads(manifest(revision=40).to_json())
    del raw["high"]
    old = Manifest.from_json(json.dumps(raw))
    assert old.highest_revision == 0 and Listing((old,)).highest_revision == 40
    assert Listing((old, manifest(revision=30, highest_revision=9000))).highest_revision == 9000
    assert Listing(()).highest_revision == 0
    ours = manifest(revision=50, highest_revision=60)
    both = (manifest(revision=30, highest_revision=9000), ours)
    assert Listing(both, authentic=frozenset({ours.id})).highest_revision == 60


@pytest.mark.parametrize("took", [-0.4, 50 * 365 * 86400.0])
def test_manifest_with_implausible_duration_is_read(
    took,
):
    """Earlier charm revisions stored such durations. The backup itself is good."""
    made = manifest(duration=took)
    read = Manifest.from_json(made.to_json())
    assert read == replace(made, duration=0.0)


def test_manifest_times_and_ids_are_readable():
    raw = json.loads(manifest().to_json())
    assert raw["cluster_id"] == "cdf818194e3a8c32"
    assert raw["taken"] == "2026-11-18T11:06:40Z"
    assert raw["format"] == 1


@pytest.mark.parametrize(
    "change",
    [
        {"file": "../../etc/passwd"},
        {"file": "other.db"},
        {"id": "x"},
        {"sha256": "short"},
        {"stored_sha256": ""},
        {"size": -1},
        {"high": -1},
        {"high": 2**53},
        {"revision": 2**63},
        {"size": "ten"},
        {"size": True},
        {"compression": "rar"},
        {"members": 5},
        {"cluster_id": "xyz"},
        {"taken_at": None},
        {"format": 2},
        {"proven_at": "never"},
        {"proven_at": 1e18},
        {"proven_at": "1795000000"},
        {"taken_at": 1e18},
        {"taken_at": -1e9},
        {"duration": float("nan")},
        {"duration": float("inf")},
        {"revision": 2**70},
        {"members": "etcd-0"},
        {"members": [["etcd-0"]]},
        {"members": ["\x1b[31metcd-0"]},
        {"taken_by": "\n"},
        {"token": "t" * 10_000},
        {"cluster_id": "f" * 17},
        {"cluster_id": "-1"},
        {"cluster_id": 5},
    ],
)
def test_invalid_manifest_is_rejected(change):
    text = json.dumps({**json.loads(manifest().to_json()), **change})
    with pytest.raises(ValueError, match=r"^\S.*$") as caught:
        Manifest.from_json(text)
    assert "\n" not in str(caught.value)


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=9), inner),
    max_leaves=8,
)


@hypothesis.given(st.sampled_from(sorted(json.loads(manifest().to_json()))), json_values)
@pytest.mark.slow
def test_manifest_with_arbitrary_field_raises_only_value_error(name, value):
    text = json.dumps({**json.loads(manifest().to_json()), name: value})
    try:
        assert isinstance(Manifest.from_json(text), Manifest)
    except ValueError as error:
        assert str(error)


@hypothesis.given(st.text(max_size=200))
def test_arbitrary_manifest_text_raises_value_error(text):
    with pytest.raises(ValueError, match=r"it|number"):
        Manifest.from_json(text)


@hypothesis.given(
    st.lists(st.text(max_size=40), max_size=8), st.dictionaries(st.text(max_size=9), st.text())
)
def test_arbitrary_listing_never_raises(names, found):
    listing = backup_listing.build_listing(
        [lsjson.RemoteObject(n, 1, NOW) for n in names], found, NOW
    )
    assert listing.manifests == () and listing.leftovers == ()


def test_listing_is_newest_first():
    old, new = manifest(NOW - 60), manifest(NOW)
    listing = backup_listing.build_listing(entries(old, new), texts(old, new), NOW)
    assert listing.manifests == (new, old)
    assert listing.problems == ()
    assert listing.manifests[0] == new and listing.protected_backup is None


def test_incomplete_backups_are_not_listed():
    one = manifest()
    listing = backup_listing.build_listing(entries(one)[1:], texts(one), NOW)
    assert listing.manifests == () and "is missing" in listing.problems[0]


@pytest.mark.parametrize(("size", "whole"), [(10, True), (9, False), (-1, True)])
def test_truncated_backup_is_not_listed(size, whole):
    """Some stores report no size, which must not count as truncation."""
    before, one = manifest(NOW - 60, revision=6), manifest()
    there = [*entries(before), *entries(replace(one, stored_size=size))]
    listing = backup_listing.build_listing(there, texts(before, one), NOW)
    assert select(listing, "latest") == (one if whole else before)


def test_misnamed_manifest_is_rejected():
    one, two = manifest(revision=1), manifest(revision=2)
    listing = backup_listing.build_listing(
        entries(one, two), {f"{n.id}.json": one.to_json() for n in (one, two)}, NOW
    )
    assert listing.manifests == (one,)
    assert "another backup" in listing.problems[0]


def test_newer_format_is_reported_and_kept():
    one = manifest()
    text = json.dumps({**json.loads(one.to_json()), "format": 2})
    later = lsjson.RemoteObject("y", 1, NOW + 1e6)
    listing = backup_listing.build_listing(
        [*entries(one), later], {f"{one.id}.json": text}, NOW + 1e6
    )
    assert listing.leftovers == () and "format is 2" in listing.problems[0]


def test_select_finds_the_named_backup():
    old = manifest(NOW - 60, verified_at=NOW)
    new = manifest(NOW)
    both = Listing((new, old))
    assert select(both, "latest") == new
    assert select(both, "proven") == old
    assert [select(both, word) for word in ("Latest", " PROVEN")] == [new, old]
    assert select(both, old.id) == old
    assert select(both, old.id[:16]) == old
    assert select(both, new.id[-6:]) == new


def test_select_rejects_an_empty_name():
    """This happens with `delete-backup backup-id=$ID` if the variable is empty."""
    with pytest.raises(BackupError, match="list-backups"):
        select(Listing((manifest(NOW), manifest(NOW - 60))), "")


@pytest.mark.parametrize("wanted", ["nothing", "2026", "proven"])
def test_select_needs_exactly_one_match(wanted):
    with pytest.raises(BackupError):
        select(Listing((manifest(NOW), manifest(NOW - 60))), wanted)
    with pytest.raises(BackupError, match="no backup on the remote"):
        select(Listing(()), wanted)


def test_backup_folder_is_unique_per_application():
    assert repository.folder("prod", "0123456789abcdef", "etcd") == "prod-01234567/etcd"
    assert repository.folder("prod", "0123456789abcdef", "etcd", "old/one") == "old/one"
    for bad in ("../x", "/x", "a//b", "a b", "a/../b", ".hidden", "x\n"):
        with pytest.raises(ValueError, match="cluster-name"):
            repository.folder(cluster_name=bad)


# The suffix of rclone's temporary files, alone and added to the charm's temporary suffix.
PARTS = pytest.mark.parametrize("part", ["1a2b3c4d.partial", "1a2b3c4d.partial.5e6f7a8b.partial"])


@PARTS
def test_partial_upload_is_leftover_after_a_day(part):
    one = manifest()
    partials = [lsjson.RemoteObject(f"{name}.{part}", 1, NOW) for name in (one.file, "x")]
    young = backup_listing.build_listing([*entries(one), *partials], texts(one), NOW)
    assert young.manifests == (one,) and young.leftovers == () and len(young.problems) == 2
    ahead = backup_listing.build_listing([*entries(one), *partials], texts(one), NOW + 2 * 86400)
    assert ahead.leftovers == (), (
        "this unit's clock may be wrong, so the upload may still be running"
    )
    later = lsjson.RemoteObject("y", 1, NOW + 2 * 86400)
    old = backup_listing.build_listing(
        [*entries(one), *partials, later], texts(one), NOW + 2 * 86400
    )
    assert old.leftovers == (f"snapshots/{one.file}.{part}",)


@PARTS
def test_partial_owner_file_is_leftover_after_a_day(part):
    one, name = manifest(), f"{owner.FILE}.{part}"
    listed = [*entries(one), lsjson.RemoteObject(name, 1, NOW)]
    assert backup_listing.build_listing(listed, texts(one), NOW).leftovers == ()
    later = lsjson.RemoteObject("y", 1, NOW + 2 * 86400)
    old = backup_listing.build_listing([*listed, later], texts(one), NOW + 2 * 86400)
    assert old.leftovers == (f"snapshots/{name}",)
    assert not [problem for problem in old.problems if "ignored" in problem and "owner" in problem]


def test_only_signed_manifests_are_authentic():
    ours, forged, others, old = (manifest(NOW - n, revision=9 - n) for n in range(4))
    found = signed_manifests(ours, forged)
    found[f"{forged.id}.json"] = found[f"{forged.id}.json"].replace(
        '"proven_at": null', f'"proven_at": {NOW}'
    )
    found |= signed_manifests(others, keys=Keys().rotated(NOW)) | texts(old)
    listing = backup_listing.build_listing(entries(ours, forged, others, old), found, NOW, KEYS)
    assert [m.id for m in listing.manifests] == [ours.id, forged.id, others.id, old.id]
    assert listing.authentic == {ours.id}
    assert listing.manifests[1].verified_at and trusted_verified(listing) is None
    assert (
        backup_listing.build_listing(entries(ours), signed_manifests(ours), NOW).authentic
        == frozenset()
    )
    with pytest.raises(BackupError, match="verify-backup"):
        select(listing.without({forged.id}), "proven")
    assert select(listing, "proven").id == forged.id, "an operator may select an unsigned backup"


def test_signed_verified_backup_is_preferred_to_newer_unsigned_backup():
    ours = manifest(NOW - 60, revision=5, verified_at=NOW)
    forged = manifest(NOW, revision=6, verified_at=NOW)
    listing = backup_listing.build_listing(
        entries(ours, forged), signed_manifests(ours) | texts(forged), NOW, KEYS
    )
    assert listing.manifests[0] == forged
    assert trusted_verified(listing) == ours == select(listing, "proven")


def test_wrong_clock_is_reported_and_does_not_change_backup_order():
    """Covers a store with its own clock, and one that keeps the uploader's time."""
    ahead, later = manifest(NOW + 30 * 86400, revision=8), manifest(NOW - 60, revision=9)
    for modified, word in ((NOW - 3600, "after its upload"), (0.0, "in the future")):
        there = [lsjson.RemoteObject(e.name, e.size, modified) for e in entries(ahead)]
        there += entries(later)
        listing = backup_listing.build_listing(there, texts(ahead, later), NOW)
        assert listing.manifests[0] == later == select(listing, "latest")
        assert [word in problem for problem in listing.problems] == [True]
        assert ahead.taken_by in listing.problems[0]
    there = [lsjson.RemoteObject(e.name, e.size, NOW - 3600) for e in entries(ahead)]
    assert backup_listing.build_listing(there, texts(ahead), NOW).time_of(ahead) == NOW - 3600


def test_backup_dated_in_the_future_sorts_as_oldest():
    ahead, now = manifest(NOW + 30 * 86400), manifest(NOW)
    there = [lsjson.RemoteObject(e.name, e.size, 0.0) for e in entries(ahead, now)]
    assert backup_listing.build_listing(there, texts(ahead, now), NOW).manifests[0] == now


def test_backup_of_restored_cluster_is_newest_despite_lower_revision():
    before = manifest(NOW - 60, revision=900)
    after = manifest(NOW, revision=7, cluster_id=5)
    listing = backup_listing.build_listing(entries(before, after), texts(before, after), NOW)
    assert listing.manifests == (after, before)


def test_local_clock_that_is_ahead_expires_no_backup():
    old, new = manifest(NOW - 3600, revision=8), manifest(NOW - 60, revision=9)
    listing = backup_listing.build_listing(entries(old, new), texts(old, new), NOW)
    rule = schedule.Retention(age=86400.0)
    assert listing.expired_ids(rule, NOW + 365 * 86400) == frozenset()
    assert listing.expired_ids(rule, NOW) == frozenset()
    assert listing.expired_ids(schedule.Retention(last=1), NOW) == {old.id}


def test_backup_dated_in_the_future_expires_before_newer_backups():
    ahead = manifest(NOW + 30 * 86400, revision=8)
    later = [manifest(NOW - 60 * n, revision=20 - n) for n in range(3)]
    there = [lsjson.RemoteObject(e.name, e.size, 0.0) for e in entries(ahead, *later)]
    listing = backup_listing.build_listing(there, texts(ahead, *later), NOW)
    assert listing.expired_ids(schedule.Retention(last=3), NOW) == {ahead.id}


def test_unsigned_verified_backup_is_kept_until_a_signed_backup_is_verified():
    old, new = manifest(NOW - 60, revision=5, verified_at=NOW), manifest(NOW, revision=6)
    rule = schedule.Retention(last=1)
    assert (
        backup_listing.build_listing(entries(old, new), texts(old, new), NOW, KEYS).expired_ids(
            rule, NOW
        )
        == set()
    )
    ours = replace(new, verified_at=NOW)
    listing = backup_listing.build_listing(
        entries(old, ours), texts(old) | signed_manifests(ours), NOW, KEYS
    )
    assert listing.expired_ids(rule, NOW) == {old.id}


def test_listing_reports_the_owner():
    one = manifest()
    mine = owner.FolderOwner("etcd", "prod", "0123", "cd", "t")
    there = [*entries(one), lsjson.RemoteObject(owner.FILE, 9, NOW)]
    found = texts(one) | {owner.FILE: mine.to_json()}
    listing = backup_listing.build_listing(there, found, NOW)
    assert (listing.owner, listing.problems, listing.has_owner_file) == (mine, (), True)
    broken = backup_listing.build_listing(there, {**found, owner.FILE: "{"}, NOW)
    assert broken.owner is None and broken.has_owner_file and owner.FILE in broken.problems[0]


def test_verifying_deleted_backup_leaves_no_manifest():
    store = memory_store.Store()
    folder = memory_store.folder(store)
    kept, gone = (memory_store.add(store, days, 5, verified_at=None) for days in (0, 1))
    folder.delete(gone)
    with pytest.raises(RemoteError, match="was deleted"):
        folder.update_manifest(replace(gone, verified_at=NOW))
    folder.update_manifest(replace(kept, verified_at=NOW))
    found = folder.read()
    assert found.problems == () and trusted_verified(found) is None and found.protected_backup


def test_publish_is_atomic_when_connection_drops(
    tmp_path,
):
    class Lossy(memory_store.Store):
        """Store a manifest, then briefly lose the connection."""

        def put_bytes(self, name, data):
            super().put_bytes(name, data)
            if name.endswith(".json"):
                raise RemoteError(error_map.Kind.LOST, "connection reset")

        def delete(self, name):
            if name.endswith(".json"):
                raise RemoteError(error_map.Kind.LOST, "connection reset")
            return super().delete(name)

    (tmp_path / "db").write_bytes(CONTENT)
    folder = memory_store.folder(Lossy())
    with pytest.raises(RemoteError, match="connection reset"):
        folder.publish(manifest(), tmp_path / "db")
    assert folder.read().problems == ()


@pytest.mark.parametrize("step", [-5.0, 50 * 365 * 86400.0])
def test_publish_survives_a_clock_change(tmp_path, monkeypatch, step):
    (tmp_path / "db").write_bytes(CONTENT)
    folder = memory_store.folder(memory_store.Store())
    monkeypatch.setattr(repository.time, "time", lambda: NOW + step)
    made = folder.publish(manifest(duration=0.0), tmp_path / "db")
    assert folder.read().manifests == (made,)


def test_retention_searches_for_protected_backup_only_once(
    monkeypatch,
):
    """Without a verified backup each search scans all of them, which would take minutes."""
    listing = Listing(tuple(manifest(NOW - n * 3600) for n in range(50)))
    searched: list[None] = []
    monkeypatch.setattr(Listing, "protected_backup", property(lambda _: searched.append(None)))
    assert len(listing.expired_ids(schedule.Retention(last=20), NOW)) == 30
    assert len(searched) == 1


def test_failed_upload_keeps_the_same_backup_uploaded_by_another_process(tmp_path, monkeypatch):
    store = memory_store.Store()
    folder, made = memory_store.folder(store), memory_store.add(store, 0, 5)
    copied = dict(store.objects)

    def lose(*_: object, **__: object) -> None:
        store.objects.update(copied if others else {})
        raise RemoteError(error_map.Kind.LOST, "the connection broke off")

    monkeypatch.setattr(memory_store.Store, "put", lose)
    for others, left in ((True, copied), (False, {})):  # noqa: B007 - `lose` reads it
        store.objects.clear()
        with pytest.raises(RemoteError):
            folder.publish(made, tmp_path)
        assert store.objects == left
