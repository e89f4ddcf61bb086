"""The choice of the newest data, with the downloads that can change it."""

from __future__ import annotations

import copy
import types

import pytest

import errors
from backup.admin.operations import Operations
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.continuity import promise
from backup.continuity.assessment import Stored, assess
from backup.continuity.left_out import Newer
from backup.pitr import rebuild, segment_list
from backup.pitr.archive import Archive, chain_digest
from backup.remote.error_map import Kind, RemoteError
from errors import BackupError
from etcd.changelog import last_write
from support import memory_store, targets
from support.stored_segments import Line, cut

KEYS = Keys().rotated(1.0)


@pytest.fixture
def store() -> memory_store.Store:
    made = memory_store.Store()
    memory_store.add(made, 1, 10, KEYS)
    return made


@pytest.fixture
def backups(store, tmp_path) -> Operations:
    def connect():
        raise errors.UnreachableError("every machine is lost")

    return Operations(
        store, "here", None, tmp_path, types.SimpleNamespace(client=connect), keys=KEYS
    )


@pytest.fixture
def line(store) -> Line:
    return Line(store, KEYS, 10)


def resume(line: Line) -> Line:
    """Return the archiver as it continues from a memory snapshot of now, with other writes."""
    other = copy.copy(line)
    other.value = b"other history"
    return other


@pytest.mark.parametrize(("damaged", "revision"), [(None, 40), (0, 10), (1, 20), (2, 30), (3, 40)])
def test_latest_follows_the_archive_up_to_the_damage(store, backups, line, damaged, revision):
    segments = [line.add(last) for last in (20, 30, 40, 40)]
    if damaged is not None:
        cut(store, segments[damaged])
    target = targets.choose(backups)
    assert (target.plan.revision, bool(target.warnings)) == (revision, revision < 40)
    assert not target.newer and " 0 later" not in target.description


def test_latest_stops_at_a_gap(store, backups, line):
    line.add(20)
    Line(store, KEYS, 24).add(30)
    target = targets.choose(backups)
    assert target.plan.revision == 20 and "21 to 30" in target.warnings[0]


def test_another_archivers_segment_replaces_a_damaged_one(store, backups, line):
    line.add(20)
    spare = copy.copy(line).add(35, 13)
    cut(store, line.add(30))
    last = line.add(40)
    plan = targets.choose(backups).plan
    assert plan.segments[1:] == (spare, last)
    every = backups.archive().list_segments(7)
    chosen = segment_list.encode(plan.segments, every)
    digest = chain_digest(plan.segments)
    assert rebuild._planned_segments(every, KEYS, 10, 40, digest, chosen) == plan.segments


@pytest.mark.parametrize("spare_end", [30, 35], ids=["same revision", "overlap"])
def test_promise_is_what_a_restore_reaches(store, backups, line, spare_end):
    line.add(20)
    copy.copy(line).add(spare_end, 13, arrived=2)
    cut(store, damaged := line.add(30))
    line.add(40)
    target = targets.choose(backups)
    found = assess(Stored("here", target.found.listing, target.found.segments), Claimant(), 7)
    promised = promise.find(found, 0.0, {damaged.name})
    assert promised.revision == target.plan.revision == (30 if spare_end == 30 else 40)


@pytest.mark.parametrize("joint", [25, 30], ids=["overlap", "same revision"])
@pytest.mark.parametrize("lost", [False, True], ids=["intact", "joint is damaged"])
def test_plan_has_one_history(store, backups, line, joint, lost):
    shared = line.add(20)
    other = resume(line)
    first = [shared, line.add(30)]
    second = [shared, other.add(joint, 500), other.add(joint), other.add(50), other.add(60)]
    if lost:
        cut(store, second[1])
    expected = first if lost else [each for each in second if not each.is_empty]
    assert list(targets.choose(backups).plan.segments) == expected


@pytest.mark.parametrize("forked", [True, False])
def test_segment_that_another_covers_is_still_compared(store, backups, line, forked):
    other = resume(line) if forked else copy.copy(line)
    line.add(30)
    cut(store, other.add(20, 500))
    other.add(30)
    other.add(40)
    assert targets.choose(backups).plan.revision == (30 if forked else 40)


def test_recorded_hash_decides_if_the_names_do_not(backups, line):
    """The clock was set back, so the last segment does not begin when its predecessor ended."""
    other = resume(line)
    for each, seconds in ((line, 10), (other, 20)):
        before = each.add(20, seconds)
    other.until -= 7
    last = other.add(30)
    assert targets.choose(backups).plan.segments == (before, last)


@pytest.mark.parametrize("revision", [20, 18], ids=["at a joint", "inside a segment"])
@pytest.mark.parametrize("compacted", [False, True], ids=["with history", "compacted"])
def test_backup_is_not_continued_by_another_history(
    store, backups, line, tmp_path, revision, compacted
):
    other = resume(line)
    own = [line.add(20), line.add(30)]
    other.add(20, 500)
    other.add(50)
    (path,) = backups.archive().download(own[:1], tmp_path)
    write = last_write.read_segment(path, revision)
    memory_store.add(
        store, 0, revision, KEYS, compacted=revision if compacted else 1, last_write=write
    )
    plan = targets.choose(backups).plan
    assert (plan.base.revision, plan.revision, plan.segments[-1]) == (revision, 30, own[1])


@pytest.mark.parametrize("end", [25, 50], ids=["ends earlier", "ends later"])
@pytest.mark.parametrize("forked", [True, False], ids=["other writes", "same writes"])
def test_reverted_cluster_is_restored_with_the_history_stored_first(
    store, backups, line, end, forked
):
    shared = line.add(20)
    other = resume(line) if forked else copy.copy(line)
    stored = [shared, line.add(30), other.add(22, 500), other.add(end)]
    for second, each in enumerate(stored, 1):
        store.times[f"here/archive/{each.name}"] = second
    memory_store.folder(store, KEYS).mark_reverted(7)
    plan = targets.choose(backups).plan
    if forked or end < 30:
        assert list(plan.segments) == stored[:2]
    else:  # Another unit's archiver took over, and repeated some revisions.
        assert plan.revision == end


def test_pruned_empty_segment_does_not_end_the_archive(store, backups, line):
    line.add(20)
    del store.objects[f"here/archive/{line.add(20).name}"]
    line.add(30)
    assert targets.choose(backups).plan.revision == 30


def test_newer_unsigned_backup_is_named_but_not_used(store, backups):
    unsigned = memory_store.add(store, 0, 99)
    for target in (targets.choose(backups), targets.choose_backup(backups)):
        assert target.plan.revision == 10 and unsigned.id in target.warnings[0]


def test_empty_folder_is_rejected(store, backups):
    store.objects.clear()
    with pytest.raises(BackupError):
        targets.choose(backups)


@pytest.mark.parametrize("name", ["latest", "proven", "2"])
def test_newer_data_is_offered_only_if_the_charm_chose(backups, line, name):
    line.add(30)
    target = targets.choose_backup(backups, name)
    assert (target.later_revisions, target.newer) == (20, () if name == "2" else (Newer(30),))


def test_idle_archive_is_not_newer_data(backups, line):
    line.add(10)
    target = targets.choose_backup(backups)
    assert (target.newer, target.warnings) == ((), ())


def test_only_an_id_restores_a_backup_while_the_archive_cannot_be_listed(backups, monkeypatch):
    def fail(*_):
        raise RemoteError(Kind.SERVER, "it fails on its own side")

    monkeypatch.setattr(Archive, "list_segments", fail)
    with pytest.raises(BackupError, match="give its ID"):
        targets.choose_backup(backups)
    assert targets.choose_backup(backups, "2").later_revisions is None


UNSOUND = {
    "failed verification": {"damage": "its hash differs"},
    "outvoted": {"confirmed_members": ("a", "b"), "differing_members": ("c",)},
    "tie": {"differing_members": ("a", "b")},
}


@pytest.mark.parametrize("fields", UNSOUND.values(), ids=UNSOUND)
def test_unsound_backup_is_restored_only_by_its_id(store, backups, fields):
    unsound = memory_store.add(store, 0, 20, KEYS, verified_at=None, **fields)
    for choose in (targets.choose, targets.choose_backup):
        target = choose(backups)
        assert target.plan.revision == 10 and unsound.id in target.warnings[0]
    assert targets.choose_backup(backups, unsound.id).warnings
    with pytest.raises(BackupError):
        targets.choose(backups, 20, "")
    memory_store.folder(store).delete(target.plan.base)
    for choose in (targets.choose, targets.choose_backup):
        with pytest.raises(BackupError, match=unsound.id):
            choose(backups)


def test_backup_of_the_majority_is_sound_although_another_member_differs(store, backups):
    fields = UNSOUND["outvoted"] | {"source_confirmed": True}
    memory_store.add(store, 0, 20, KEYS, verified_at=None, **fields)
    target = targets.choose(backups)
    assert (target.plan.revision, target.warnings) == (20, ())
