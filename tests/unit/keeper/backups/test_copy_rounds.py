"""When a round of copying is refused or repeated, what it leaves out, and what it reports."""

from __future__ import annotations

import pytest

from backup.catalog.pins import BackupPin
from keeper.backups import copy_policy
from keeper.backups.copy_policy import LIST_INTERVAL, CopyJob, Rounds
from support import keeper_config
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base, segment
from unit.backup.sample_folders import OTHER, assessed, listed, remember, theirs

NOW = 10.0**6
NEW, OLD = (replace(base(each), verified_at=1.0) for each in (20, 10))
REVERTED = {"reverted": frozenset({CLUSTER})}


def build_job(listing=None, *, elected=True, needed=frozenset(), **options) -> CopyJob:
    config = keeper_config.build(**options)
    primary = assessed(listing or listed(NEW, OLD), claimant=config.claimant)
    return CopyJob(config, primary, elected, needed)


@pytest.mark.parametrize(
    ("export", "elected", "rest", "pause"),
    [
        ("standby", True, 1.0, 10.0),
        ("standby", True, 30.0, 30.0),
        ("standby", True, NOW, LIST_INTERVAL),
        ("standby", False, 1.0, LIST_INTERVAL),
        ("", True, 1.0, LIST_INTERVAL),
    ],
)
def test_copies_follow_the_archive_closely_only_for_a_standby(export, elected, rest, pause):
    job = build_job(elected=elected, export_fingerprint=export, archive_interval=10.0)
    assert copy_policy.pause_after(job, rest) == pause


def test_round_between_two_listings_does_not_list():
    job = build_job()
    rounds = Rounds(job.trigger, NOW, listed_until=NOW + 60)
    assert copy_policy.start_round(rounds, job, NOW).listed_until == NOW + 60


@pytest.mark.parametrize(
    ("copies", "stops_listing"),
    [
        (assessed(listed(theirs(), owner=OTHER)), False),
        (assessed(listed(OLD, **REVERTED)), False),
        (assessed(listed(), memory=remember(OLD)), True),
    ],
    ids=["foreign", "reverted", "unmounted"],
)
def test_denial_stops_the_copying_but_only_a_missing_folder_the_listing(copies, stops_listing):
    assert copy_policy.find_refusal(build_job(), copies)
    assert bool(copy_policy.find_refusal(build_job(elected=False), copies)) == stops_listing


def test_copies_from_before_a_revert_are_called_another_history():
    copies = assessed(listed(OLD, **REVERTED))
    assert copy_policy.find_refusal(build_job(), copies) == copies.fork_message


@pytest.mark.parametrize(
    ("primary", "copies", "is_marked"),
    [
        (listed(OLD, **REVERTED), listed(OLD), True),
        (listed(OLD, **REVERTED), listed(OLD, **REVERTED), False),
        (listed(OLD, **REVERTED), listed(theirs()), False),
        (listed(OLD), listed(OLD), False),
    ],
    ids=["unmarked", "marked", "foreign", "no-revert"],
)
def test_revert_is_marked_once_beside_the_applications_copies(primary, copies, is_marked):
    assert copy_policy.lacks_revert_marker(build_job(primary), assessed(copies)) == is_marked


@pytest.mark.parametrize(("copy", "is_shared"), [(OLD, True), (base(15), False)])
def test_archives_are_compared_unless_a_backup_is_on_both_remotes(copy, is_shared):
    assert copy_policy.shares_every_history(build_job(), assessed(listed(copy))) == is_shared


def test_copy_keeps_its_pin_when_the_primary_loses_the_backup():
    copies = assessed(listed(NEW, OLD, pins={OLD.id: BackupPin("why", "etcd/0", NOW)}))
    assert copy_policy.diff_pins(build_job(listed(NEW)), copies) == {}


def test_damaged_backup_is_tried_again_after_six_hours():
    failures = {"recent": (NOW - 5 * 3600, "bad"), "earlier": (NOW - 7 * 3600, "bad")}
    assert copy_policy.select_damaged(failures, NOW) == {"recent": "bad"}


@pytest.mark.parametrize(
    ("copied", "failed", "is_stored", "error"),
    [(OLD, NEW, True, "bad"), (NEW, OLD, True, ""), (NEW, OLD, False, "bad")],
    ids=["locked", "locked-and-superseded", "damaged-on-primary"],
)
def test_error_of_a_locked_copy_ends_with_a_newer_copy(copied, failed, is_stored, error):
    stored = frozenset({copied.id, failed.id} if is_stored else {copied.id})
    copies = assessed(listed(copied, stored_ids=stored))
    status = copy_policy.describe(copies, [failed], {failed.id: "bad"}, 0.0)
    assert (status.copy_error, status.copied_at) == (error, copied.taken_at)


def list_lacking(job, *copied, forked=frozenset()):
    copies = assessed(listed(*copied), claimant=job.config.claimant)
    return copy_policy.list_lacking(job, copies, forked, NOW)


def test_backup_in_doubt_or_of_a_forked_cluster_is_not_copied():
    job = build_job(listed(replace(NEW, differing_members=("etcd-1",)), OLD))
    assert list_lacking(job) == [OLD]
    assert list_lacking(job, forked=frozenset({CLUSTER})) == []


@pytest.mark.parametrize("needed", [frozenset(), frozenset({OLD.id})])
def test_expired_backup_is_copied_only_if_the_archive_needs_it(needed):
    job = build_job(needed=needed, retention="last=1", interval=60.0)
    assert list_lacking(job, NEW) == [OLD] * len(needed)


def test_backup_is_not_copied_if_newer_copies_would_expire_it_at_once():
    job = build_job(listed(OLD), retention="last=1", interval=60.0)
    assert list_lacking(job, NEW) == []


def test_segment_of_unknown_size_is_copied():
    unsized = replace(segment(21, 30), size=-1)
    archives = copy_policy.Archives((unsized,), ())
    assert copy_policy.diff_archives(assessed(listed(NEW)), archives, NOW)[1] == [unsized]
