"""Pinned backups: retention, deletion and unreadable pins."""

from __future__ import annotations

import pytest

import errors
from backup import schedule, worker
from backup.admin import operations, output
from backup.catalog import listing as backup_listing
from backup.catalog import pins
from backup.catalog.listing import Listing
from backup.remote import error_map, lsjson
from backup.remote.error_map import RemoteError
from commands.backups import list_backups
from support import memory_store
from unit.backup.sample_manifests import NOW, entries, manifest, texts

PIN = pins.BackupPin("before the upgrade", "etcd/0", NOW)


def pinned(*wanted, text: str = PIN.to_json()) -> tuple[list[lsjson.RemoteObject], dict[str, str]]:
    names = [f"{each.id}{pins.SUFFIX}" for each in wanted]
    return [lsjson.RemoteObject(name, len(text), NOW) for name in names], dict.fromkeys(
        names, text
    )


def test_pin_round_trip():
    assert pins.BackupPin.from_json(PIN.to_json()) == PIN


@pytest.mark.parametrize("label", ["", "  ", "a\nb", "\x1b[31m", "x" * 201])
def test_invalid_label_is_rejected(ours, label):
    with pytest.raises(errors.BackupError, match="label"):
        ours[0].pin("latest", label, "etcd/0")


@pytest.mark.parametrize("rule", ["last=2", "hourly=2", "last=2 age=1h"])
def test_retention_ignores_pinned_backups(rule):
    backups = [manifest(NOW - 3600 * n, revision=99 - n) for n in range(6)]
    there, texts_there = pinned(backups[0], backups[5])
    listing = backup_listing.build_listing(
        [*entries(*backups), *there], {**texts(*backups), **texts_there}, NOW
    )
    assert listing.problems == () and len(listing.manifests) == 6
    doomed = listing.expired_ids(schedule.Retention.parse(rule), NOW)
    kept = [n for n, each in enumerate(backups) if each.id not in doomed]
    assert kept == ([0, 1, 5] if "age" in rule else [0, 1, 2, 5])


@pytest.mark.parametrize("text", ["", "{", '{"format": 2}', '{"format": 1, "at": "x"}'])
def test_unreadable_pin_still_protects_its_backup(text):
    new, old = manifest(NOW, revision=9), manifest(NOW - 60)
    there, texts_there = pinned(old, text=text)
    listing = backup_listing.build_listing(
        [*entries(new, old), *there], {**texts(new, old), **texts_there}, NOW
    )
    assert listing.expired_ids(schedule.Retention.parse("last=1"), NOW) == frozenset()
    assert "its pin cannot be read" in list_backups.format_backups(listing)


def test_pinned_snapshot_is_never_a_leftover():
    one = manifest()
    there, found = pinned(one)
    later = lsjson.RemoteObject("y", 1, NOW + 9 * 86400)
    listing = backup_listing.build_listing(
        [entries(one)[0], *there, later], found, NOW + 9 * 86400
    )
    assert listing.leftovers == () and "unpin-backup" in listing.problems[1]
    listing = backup_listing.build_listing([entries(one)[0], later], {}, NOW + 9 * 86400)
    assert listing.leftovers == (f"snapshots/{one.file}",)


def test_delete_of_pinned_backup_suggests_unpin(ours):
    commands, folder = ours
    new, old = manifest(NOW, revision=9), manifest(NOW - 60)
    folder.listing = Listing((new, old), pins={old.id: PIN})
    command = f"`juju run etcd/leader unpin-backup backup-id={old.id}`"
    with pytest.raises(errors.BackupError, match=command) as refused:
        commands.delete(old.id)
    assert "before the upgrade (etcd/0)" in str(refused.value)
    with pytest.raises(errors.BackupError, match="is not pinned"):
        commands.unpin(new.id)
    assert folder.deleted == []


def test_listing_shows_label_and_author():
    one, other = manifest(NOW, revision=9), manifest(NOW - 60)
    listing = Listing((one, other), pins={other.id: PIN})
    assert "pinned: before the upgrade (etcd/0)" in list_backups.format_backups(listing)
    expected = {"label": "before the upgrade", "by": "etcd/0", "at": "2026-11-18T11:06:40Z"}
    assert [each["pinned"] for each in output.records(listing)] == [None, expected]


def test_unpin_applies_to_both_remotes(tmp_path):
    remotes = memory_store.Store(), memory_store.Store()
    memory_store.add(remotes[0], 0, 20)
    old = memory_store.add(remotes[0], 1, 10)
    remotes[1].objects.update(remotes[0].objects)
    for each in remotes:
        memory_store.folder(each).pin(old.id, PIN)
    nowhere = worker.Cluster((), "", None)  # type: ignore[arg-type]
    given = (remotes[0], "here", None, tmp_path, nowhere)
    commands = operations.Operations(*given, copy=remotes[1])  # type: ignore[arg-type]
    commands.unpin(old.id)
    assert commands.delete(old.id) == (old, "10", "")
    assert [memory_store.ids(each) for each in remotes] == [memory_store.ids(remotes[0])] * 2


class UnreachableStore(memory_store.Store):
    """A remote that does not respond."""

    def list(self, prefix: str = "") -> tuple[lsjson.RemoteObject, ...]:
        raise RemoteError(error_map.Kind.UNREACHABLE, "no route to the store")


def test_pins_do_not_change_while_primary_is_down(tmp_path):
    """The keeper would overwrite the copy's pins with the primary's when it is back."""
    copy = memory_store.Store()
    old = memory_store.add(copy, 1, 10)
    nowhere = worker.Cluster((), "", None)  # type: ignore[arg-type]
    given = (UnreachableStore(), "here", None, tmp_path, nowhere)
    commands = operations.Operations(*given, copy=copy)  # type: ignore[arg-type]
    with pytest.raises(errors.BackupError, match=r"was not pinned: no route to the store"):
        commands.pin(old.id, "before the upgrade", "etcd/0")
    assert memory_store.folder(copy).read().pins == {}
    memory_store.folder(copy).pin(old.id, pins.new_pin("for the audit", "etcd/0", 1))
    with pytest.raises(errors.BackupError, match="no route to the store"):
        commands.unpin(old.id)
    assert memory_store.folder(copy).read().pins.keys() == {old.id}


def test_locked_pin_is_kept_and_explained(tmp_path):
    store = memory_store.Store()
    old = memory_store.add(store, 1, 10)
    nowhere = worker.Cluster((), "", None)  # type: ignore[arg-type]
    commands = operations.Operations(store, "here", None, tmp_path, nowhere)  # type: ignore[arg-type]
    commands.pin(old.id, "a first label", "etcd/0")
    _, pin = commands.pin(old.id, "for the audit", "etcd/0")
    name = f"here/snapshots/{old.id}{pins.SUFFIX}"
    store.frozen.append(name)
    store.locked.append(name)
    assert commands.pin(old.id, "for the audit", "etcd/1") == (old, pin)
    with pytest.raises(errors.BackupError, match="already pinned: for the audit"):
        commands.pin(old.id, "another label", "etcd/0")
    with pytest.raises(errors.BackupError, match="stays pinned"):
        commands.unpin(old.id)
    assert memory_store.folder(store).read().pins == {old.id: pin}
