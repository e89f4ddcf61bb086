"""What a round copies to the secondary remote, and when a round is due."""

from __future__ import annotations

import pytest

from backup.catalog.listing import Listing
from backup.catalog.pins import BackupPin
from backup.continuity.assessment import Stored, assess
from keeper.backups import copy_policy
from keeper.backups.copy_policy import Archives, CopyJob, Rounds
from support import keeper_config
from support.any_record import replace
from unit.backup.pitr.sample_archive import base, segment
from unit.backup.sample_manifests import NOW, manifest

ONE, TWO, THREE = (manifest(NOW - 3600 * n, revision=99 - n, verified_at=NOW) for n in range(3))
RECORDED = tuple(segment(first, first + 9) for first in range(51, 451, 10))


def listed(*found, **fields) -> Listing:
    return Listing(found, **{"authentic": frozenset(m.id for m in found)} | fields)


def assessed(listing, *, has_keys=True, **options):
    cluster_id = listing.manifests[0].cluster_id if listing.manifests else ONE.cluster_id
    claimant = keeper_config.build(**options).claimant
    return assess(Stored("here", listing, has_keys=has_keys), claimant, cluster_id)


def copied_next(primary, copy, retention="none", has_keys=True):
    config = keeper_config.build(retention=retention)
    job = CopyJob(config, assessed(primary, has_keys=has_keys, retention=retention), True)
    copies = assessed(copy, retention=retention)
    return next(iter(copy_policy.list_lacking(job, copies, frozenset(), NOW)), None)


def test_newest_missing_verified_backup_is_copied():
    primary = listed(manifest(NOW + 60, revision=200), ONE, TWO, THREE)
    assert copied_next(primary, listed()) == ONE
    assert copied_next(primary, listed(ONE, TWO)) == THREE


def test_backup_that_would_expire_is_copied_only_if_pinned():
    primary = listed(ONE, TWO, THREE)
    assert copied_next(primary, listed(ONE, TWO), "last=2") is None
    pinned = replace(primary, pins={THREE.id: BackupPin("why", "etcd/0", NOW)})
    assert copied_next(pinned, listed(ONE, TWO), "last=2") == THREE


def test_unsigned_backups_are_not_copied():
    assert copied_next(listed(ONE, TWO, authentic=frozenset({TWO.id})), listed()) == TWO
    forged = listed(ONE, TWO, authentic=frozenset())
    assert copied_next(forged, listed()) is None
    assert copied_next(forged, listed(), has_keys=False) == ONE


def test_expired_segments_are_deleted_and_not_copied():
    copies = assessed(Listing((base(100), base(50))), archive_retention=NOW - 200)
    pruning, absent = copy_policy.diff_archives(copies, Archives(RECORDED, RECORDED[:2]), NOW)
    assert pruning == ({base(100).id}, RECORDED[:2])
    assert absent == [each for each in RECORDED if each.first > 100]


def test_each_cluster_gets_a_batch_of_limited_size():
    other, large = replace(RECORDED[0], cluster_id=8), replace(RECORDED[1], size=1 << 30)
    assert copy_policy.split_batches(RECORDED) == (RECORDED,)
    assert copy_policy.split_batches((RECORDED[0], large)) == (RECORDED[:1],)
    assert copy_policy.split_batches((large, RECORDED[2])) == ((large,),)
    assert copy_policy.split_batches((RECORDED[0], other)) == (RECORDED[:1], (other,))


@pytest.mark.parametrize(("size", "again"), [(4, True), (10, False), (-1, False)])
def test_partial_segment_is_copied_again(size, again):
    """On a file-based remote, a unit that dies while copying leaves a partial segment."""
    archives = Archives(RECORDED[:1], (replace(RECORDED[0], size=size),))
    assert bool(copy_policy.diff_archives(assessed(listed(base(50))), archives, NOW)[1]) is again


def test_secondary_keeps_archive_lost_by_primary():
    found = copy_policy.diff_archives(assessed(listed(base(50))), Archives((), RECORDED), NOW)
    assert found == (({base(50).id}, ()), [])


@pytest.mark.parametrize(("failures", "due"), [(0, True), (1, False)])
def test_new_verified_backup_starts_a_round_unless_the_last_failed(failures, due):
    before, after = (CopyJob(keeper_config.build(), assessed(listed(m)), True) for m in (TWO, ONE))
    rounds = Rounds(before.trigger, NOW + 60, failures=failures)
    assert copy_policy.start_round(rounds, before, NOW) is None
    assert bool(copy_policy.start_round(rounds, after, NOW)) is due
