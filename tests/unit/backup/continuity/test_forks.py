"""When the two remotes count as holding different histories, and what is then left out."""

from __future__ import annotations

import pytest

from backup.continuity import forks
from backup.pitr.archive import Place
from etcd.client.responses import LastWrite
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment
from unit.backup.sample_folders import assessed, listed

LATER = base(10, at=300.0)
AHEAD = base(20, at=200.0)


def on_both(primary, copy, *shared, **fields):
    only = frozenset({copy.id})
    copied = only | {each.id for each in shared}
    return listed(primary, copy, *shared, copied=copied, secondary_only=only, **fields)


def test_backup_on_both_remotes_shows_that_they_share_a_history():
    assert forks.find(on_both(LATER, AHEAD), ()) == {CLUSTER}
    assert not forks.find(on_both(LATER, AHEAD, base(5)), ())


def test_unsigned_backups_of_one_cluster_can_fork():
    assert forks.find(on_both(LATER, AHEAD, unsigned=[LATER, AHEAD]), ()) == {CLUSTER}


def test_revert_to_before_a_restore_forks_both_clusters():
    assert forks.find(on_both(LATER, base(20, at=200.0, cluster_id=6)), ()) == {6, CLUSTER}


@pytest.mark.parametrize(("copied", "forked"), [(CLUSTER, {CLUSTER}), (6, set())])
def test_revert_marker_shows_a_fork_after_the_cluster_has_caught_up(copied, forked):
    copy = base(5, at=200.0, cluster_id=copied)
    assert forks.find(on_both(LATER, copy, reverted=frozenset({copied})), ()) == forked


def test_slow_upload_of_an_earlier_backup_is_no_fork():
    slow = replace(base(10, at=100.0), duration=150.0)
    assert not forks.find(on_both(slow, AHEAD, written_at={slow.file: 250.0}), ())


def test_copied_segment_counts_from_its_upload():
    copy = replace(segment(11, 20, 150, 200), place=Place.COPY, stored=400.0)
    assert not forks.find(listed(LATER, copied=frozenset()), [copy])


@pytest.mark.parametrize(("write", "forked"), [(LastWrite("6b", "2"), True), (None, False)])
def test_same_revision_forks_only_if_both_last_writes_are_known(write, forked):
    primary = replace(base(10, 1), last_write=LastWrite("6b", "1"))
    copy = replace(base(10, 1), id="copy", last_write=write)
    assert bool(forks.find(on_both(primary, copy), ())) == forked


@pytest.mark.parametrize(
    ("write", "compacted", "forked"),
    [
        (LastWrite("6b", "1"), 1, False),
        (LastWrite("6b", "2"), 1, True),
        (LastWrite("6b", "2"), 10, True),
        (LastWrite("6c", ""), 1, False),
    ],
    ids=["same put", "other put", "both compacted", "deletion"],
)
def test_compacted_backup_lacks_only_a_last_deletion(write, compacted, forked):
    one = replace(base(10, 10), last_write=LastWrite("6b", "1"))
    other = replace(base(10, compacted), id="other", last_write=write)
    assert bool(forks.find(on_both(one, other), ())) == forked
    assert bool(forks.find(on_both(other, one), ())) == forked


def test_forked_cluster_continues_with_the_primary_remotes_segments():
    ours, copied = segment(11, 15, 300, 310), replace(segment(21, 30), place=Place.COPY)
    found = assessed(on_both(LATER, AHEAD, reverted=frozenset({CLUSTER})), ours, copied)
    assert not found.denial and found.points.segments == (ours,)
    assert found.plan_newest().revision == 15
