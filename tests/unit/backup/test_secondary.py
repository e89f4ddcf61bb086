"""The secondary remote: what is copied to it, and how both remotes are listed together."""

from __future__ import annotations

import pytest

from backup import schedule, secondary
from backup.admin import output
from backup.admin.operations import select
from backup.catalog import pins
from backup.catalog.listing import Listing
from backup.pitr.recovery_points import RecoveryPointError, RecoveryPoints
from backup.remote import error_map, selection
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.remote.settings import RemoteSettings
from errors import BackupError
from support import memory_store
from support.any_record import replace
from unit.backup.fixed_catalog import Folder
from unit.backup.sample_manifests import NOW, manifest

ALL = schedule.Retention()


class UnreachableFolder(Folder):
    """A folder on a remote that cannot be reached."""

    def read(self) -> Listing:
        raise RemoteError(error_map.Kind.UNREACHABLE, "far cannot be reached")


def backups(count: int = 3) -> list:
    """Return verified backups, newest first, an hour apart."""
    return [
        manifest(NOW - 3600 * n, revision=99 - n, verified_at=NOW - 3600 * n) for n in range(count)
    ]


def listed(*found) -> Listing:
    return Listing(tuple(found), authentic=frozenset(m.id for m in found))


def test_merged_listing_has_each_backup_once():
    one, two, three = backups()
    found = secondary.read(Folder(listed(one, two)), Folder(listed(two, three)))
    assert found.manifests == (one, two, three)
    assert [found.copy_state(m.id) for m in found.manifests] == ["no", "yes", "only"]
    locked = replace(found, locked=frozenset({three.id}))
    assert [each["copy"] for each in output.records(locked)] == ["no", "yes", "locked"]


def test_selecting_a_copy_needs_its_id_while_primary_is_down():
    one, two, _ = backups()
    found = secondary.read(UnreachableFolder(listed()), Folder(listed(one, two)))
    assert found.manifests == (one, two) and found.primary_error == "far cannot be reached"
    shown = {each["copy"] for each in output.records(found)}
    assert shown == {"yes"}, "backups on an unreachable remote must not be shown as lost"
    assert select(found, two.id) == two
    for wanted in ("latest", "proven"):
        with pytest.raises(BackupError, match="list-backups"):
            select(found, wanted)


@pytest.mark.parametrize("copies", [0, 1])
def test_data_without_a_copy_is_not_called_missing_while_primary_is_down(copies):
    new, old, _ = backups()
    found = secondary.read(UnreachableFolder(listed()), Folder(listed(*[old] * copies)))
    with pytest.raises(BackupError, match="far cannot be reached"):
        select(found, new.id)
    points = RecoveryPoints(found)
    with pytest.raises(RecoveryPointError, match="primary remote cannot be read"):
        points.plan_rebuild(new.revision)
    with pytest.raises(RecoveryPointError, match="primary remote cannot be read"):
        points.segment_at(new.taken_at)


def test_copies_on_secondary_are_used_when_primary_is_empty():
    """Recovery from total loss uses a signed, verified backup on either remote."""
    one, two, _ = backups()
    pin = {two.id: pins.BackupPin("why", "etcd/0", NOW)}
    copied = replace(listed(one, two), pins=pin)
    found = secondary.read(Folder(Listing(())), Folder(copied))
    assert found.protected_backup == one and found.pins == pin


class UnmountedStore(memory_store.Store):
    """A remote that looks empty because its disk is not mounted."""

    def check_visible(self) -> None:
        raise RemoteError(error_map.Kind.NOT_FOUND, "it is not mounted")


def test_unmounted_remote_is_not_mistaken_for_empty():
    """Otherwise an empty cluster would be bootstrapped although backups exist."""
    one, two, _ = backups()
    there, away = memory_store.Store(), UnmountedStore()
    nothing, copy_alone = Listing(()), secondary.merge_listings(listed(), listed(two))
    for found, first, copy in (
        (nothing, away, None), (copy_alone, away, there), (nothing, there, away)
    ):  # fmt: skip
        with pytest.raises(RemoteError, match="not mounted"):
            secondary.check_visible(found, first, copy)
    secondary.check_visible(secondary.merge_listings(listed(one), listed(two)), away, away)


def test_unreachable_secondary_is_reported():
    one, two, _ = backups()
    found = secondary.read(Folder(listed(one, two)), UnreachableFolder(listed()))
    assert (
        found.manifests == (one, two)
        and found.copy_state(one.id) == ""
        and not found.primary_error
    )
    assert "which backups have a copy" in found.problems[0]
    with pytest.raises(RemoteError):
        secondary.read(UnreachableFolder(listed()), UnreachableFolder(listed()))


RCLONE = "[near]\ntype = sftp\n[far]\ntype = sftp\n"


def alone(path: str, config: str = RCLONE) -> Choice:
    return selection.choose(selection.OFF, path, config)


NEAR = alone("near:etcd")


@pytest.mark.parametrize(
    ("first", "path", "config", "sentence"),
    [
        (
            NEAR,
            "gone:etcd",
            RCLONE,
            "backup-copy-remote uses the remote gone",
        ),
        (NEAR, "far", RCLONE, "backup-copy-remote 'far' must have the form name:path"),
        (NEAR, "far:etcd", "", "the secret in rclone-config cannot be read"),
        (NEAR, "near:etcd", RCLONE, "backup-copy-remote is the same"),
        (selection.OFF, "far:etcd", RCLONE, "no primary remote is configured"),
    ],
)
def test_invalid_secondary_remote_is_rejected(first, path, config, sentence):
    chosen = selection.choose_copy(first, alone(path, config))
    assert chosen.settings is None
    assert chosen.message.startswith(f"Backups are not copied: {sentence}")


def test_secondary_works_with_the_s3_relation():
    bucket = Choice(selection.RemoteState.READY, RemoteSettings("", "/s3"))
    for first in (NEAR, bucket):
        assert selection.choose_copy(first, alone("far:etcd")).settings.path == "far:etcd"
    assert selection.choose_copy(NEAR, alone("")) == selection.OFF
