"""Two remotes as one folder: what is copied, what is listed, and what is not known."""

from __future__ import annotations

import dataclasses

import pytest

from backup import schedule, secondary
from backup.admin import operations
from backup.catalog import listing, pins
from backup.catalog.listing import Listing
from backup.remote import error_map, selection
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.remote.settings import Settings
from backup.secondary import Changes
from support import memory_store
from unit.backup.admin.test_operations import Folder
from unit.backup.catalog.test_catalog import NOW, manifest
from unit.backup.pitr.test_recovery_points import base, segment

ALL = schedule.Retention()


class Silent(Folder):
    """A folder on a remote that cannot be reached."""

    def read(self) -> Listing:
        raise RemoteError(error_map.Kind.UNREACHABLE, "far cannot be reached")


def backups(count: int = 3) -> list:
    """Proven ones, newest first, an hour apart."""
    return [
        manifest(NOW - 3600 * n, revision=99 - n, proven_at=NOW - 3600 * n) for n in range(count)
    ]


def listed(*found) -> Listing:
    return Listing(tuple(found), authentic=frozenset(m.id for m in found))


def test_given_proven_backups_when_copied_then_those_that_the_copy_lacks_and_keeps_newest_first():
    one, two, three = backups()
    new = manifest(NOW + 60, revision=200)
    first = listed(new, one, two, three)
    assert secondary.missing(first, listed(), ALL, NOW, True) == (one, two, three)
    assert secondary.missing(first, listed(two), ALL, NOW, True) == (one, three)
    last = schedule.Retention(last=2)
    assert secondary.missing(first, listed(), last, NOW, True) == (one, two)
    assert secondary.missing(first, listed(one, two), last, NOW, True) == ()
    pinned = dataclasses.replace(first, pins={three.id: pins.Pin("why", "etcd/0", NOW)})
    assert secondary.missing(pinned, listed(one, two), last, NOW, True) == (three,)


def test_given_manifests_that_others_wrote_when_copied_then_only_ours_as_a_copy_is_sealed_anew():
    one, two, _ = backups()
    first = dataclasses.replace(listed(one, two), authentic=frozenset({two.id}))
    assert secondary.missing(first, listed(), ALL, NOW, True) == (two,)
    forged = dataclasses.replace(first, authentic=frozenset())
    assert secondary.missing(forged, listed(), ALL, NOW, True) == ()
    assert secondary.missing(forged, listed(), ALL, NOW, False) == (one, two)


def test_given_both_remotes_when_listed_then_each_backup_once_and_what_of_it_is_where():
    one, two, three = backups()
    found = secondary.read(Folder(listed(one, two)), Folder(listed(two, three)))
    assert found.manifests == (one, two, three)
    assert [found.copy_of(m.id) for m in found.manifests] == ["no", "yes", "only"]
    locked = dataclasses.replace(found, locked=frozenset({three.id}))
    assert [each["copy"] for each in operations.records(locked)] == ["no", "yes", "locked"]
    assert "| COPY " in operations.table(found)
    assert "| COPY " not in operations.table(listed(one))


def test_given_a_first_remote_that_is_silent_when_listed_then_copies_by_their_ids_alone():
    one, two, _ = backups()
    found = secondary.read(Silent(listed()), Folder(listed(one, two)))
    assert found.manifests == (one, two) and found.unseen == "far cannot be reached"
    told = {each["copy"] for each in operations.records(found)}
    assert told == {"yes"}, "a remote that does not answer has lost nothing"
    assert listing.select(found, two.id) == two
    for wanted in ("latest", "proven"):
        with pytest.raises(LookupError, match="which backup is meant is not known"):
            listing.select(found, wanted)


def test_given_a_first_remote_that_lost_its_backups_when_listed_then_copies_are_worth_as_much():
    """A cluster without a disk left is founded from a proven one of ours, wherever it is."""
    one, two, _ = backups()
    pin = {two.id: pins.Pin("why", "etcd/0", NOW)}
    copied = dataclasses.replace(listed(one, two), pins=pin)
    found = secondary.read(Folder(Listing(())), Folder(copied))
    assert found.proven == one and found.pins == pin


class Elsewhere(memory_store.Store):
    """Shows nothing, as it is not what was meant: a disk that is not mounted."""

    def refuse_unseen(self) -> None:
        raise RemoteError(error_map.Kind.NOT_FOUND, "it is not mounted")


def test_given_a_remote_that_is_not_mounted_when_it_shows_no_backup_then_there_may_be_some():
    """Else an empty cluster would be founded beside them."""
    one, two, _ = backups()
    there, away = memory_store.Store(), Elsewhere()
    nothing, copy_alone = Listing(()), secondary.joined(listed(), listed(two))
    for found, first, copy in (
        (nothing, away, None), (copy_alone, away, there), (nothing, there, away)
    ):  # fmt: skip
        with pytest.raises(RemoteError, match="not mounted"):
            secondary.refuse_unseen(found, first, copy)
    secondary.refuse_unseen(secondary.joined(listed(one), listed(two)), away, away)


def test_given_a_second_remote_that_is_silent_when_listed_then_all_of_the_first_and_said():
    one, two, _ = backups()
    found = secondary.read(Folder(listed(one, two)), Silent(listed()))
    assert found.manifests == (one, two) and found.copy_of(one.id) == "" and not found.unseen
    assert "which backups have a copy is not known" in found.problems[0]
    with pytest.raises(RemoteError):
        secondary.read(Silent(listed()), Silent(listed()))


def test_given_an_archive_when_copied_then_what_lacks_in_parts_and_what_is_too_old_goes():
    old, *recorded = [segment(first, first + 9) for first in range(51, 451, 10)]
    copied = Listing((base(100), base(50)))
    found = secondary.changes((old, *recorded), (old,), copied, 0.0)
    assert found.missing == tuple(recorded) and found.old == ()
    assert found.needed == {base(50).id} and found.next == (tuple(recorded),)
    later = secondary.changes((old, *recorded), (old, recorded[0]), copied, 200.0)
    assert later.needed == {base(100).id} and later.old == (old, recorded[0])
    assert later.missing == tuple(s for s in recorded if s.first > 100)
    other = dataclasses.replace(recorded[0], cluster_id=8)
    large = dataclasses.replace(recorded[1], size=1 << 30)
    for missing in ((recorded[0], large), (large, old)):
        assert Changes(frozenset(), missing, ()).next == (missing[:1],)
    assert Changes(frozenset(), (old, other), ()).next == ((old,), (other,))


def test_given_a_part_of_a_segment_when_copied_then_it_is_copied_again():
    """Where a remote has files, a unit that dies while it copies leaves a part of one."""
    whole = segment(51, 60)
    for size, missing in ((4, (whole,)), (10, ()), (-1, ())):  # some stores tell no size
        there = dataclasses.replace(whole, size=size)
        found = secondary.changes((whole,), (there,), Listing((base(50),)), 0.0)
        assert found.missing == missing


def test_given_a_first_remote_that_lost_its_archive_when_copied_then_the_copy_keeps_it():
    recorded = tuple(segment(first, first + 9) for first in range(51, 451, 10))
    copied = Listing((base(50),))
    assert secondary.changes((), recorded, copied, 0.0) == (frozenset({base(50).id}), (), ())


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
            "rclone-config has no section [gone], which",
        ),
        (NEAR, "far", RCLONE, "backup-copy-remote 'far' is not of the form name:path"),
        (NEAR, "far:etcd", "", "the secret rclone-config cannot be read"),
        (NEAR, "near:etcd", RCLONE, "backup-copy-remote is where the backups are"),
        (selection.OFF, "far:etcd", RCLONE, "there are no backups: set backup-remote"),
    ],
)
def test_given_a_second_remote_that_cannot_be_when_chosen_then_why_and_no_copy(
    first, path, config, sentence
):
    chosen = selection.choose_copy(first, alone(path, config))
    assert chosen.settings is None
    assert chosen.sentence.startswith(f"Backups are not copied: {sentence}")


def test_given_a_second_remote_when_chosen_then_it_beside_a_bucket_of_the_relation_too():
    bucket = Choice(selection.State.READY, Settings("", "/s3"))
    for first in (NEAR, bucket):
        assert selection.choose_copy(first, alone("far:etcd")).settings.path == "far:etcd"
    assert selection.choose_copy(NEAR, alone("")) == selection.OFF
