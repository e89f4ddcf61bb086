"""The auth state at a recovery point, and the choice of the base backup."""

from __future__ import annotations

import math

import pytest

from backup.catalog.listing import Listing
from backup.pitr import archive, auth_history
from backup.pitr.recovery_points import RecoveryPointError, RecoveryPoints
from etcd.changelog import segment
from support import memory_store
from support.any_record import replace

SECOND = 10**9


def backup(revision: int, auth_revision: int, *, enabled: bool = False, first: int = 1):
    return memory_store.manifest(
        float(revision),
        revision,
        cluster_id=7,
        compacted=first,
        auth_revision=auth_revision,
        extra_state="authentication" if enabled else "",
    )


def header(*readings: tuple[int, int, bool], **fields) -> segment.Header:
    """Return a header with readings (revision, auth revision, enabled). Time equals revision."""
    auth = tuple(
        segment.AuthReading(at * SECOND, at, count, enabled, at, at * SECOND)
        for at, count, enabled in readings
    )
    return segment.Header(7, 1, "3.5.16", 1, "t", auth=auth, **fields)


@pytest.mark.parametrize(
    ("revision", "expected"),
    [
        (15, auth_history.AuthTarget(3, False, False)),
        (20, auth_history.AuthTarget(3, False, False)),
        (21, auth_history.AuthTarget(3, False, True)),  # a user changed
        (31, auth_history.AuthTarget(4, True, True)),  # authentication was enabled
        (45, auth_history.AuthTarget(4, True, False)),
        (55, auth_history.AuthTarget(4, True, True)),  # authentication was disabled
    ],
)
def test_uncertain_auth_state_uses_earlier_users_and_keeps_auth_enabled(revision, expected):
    readings = header(
        (10, 3, False),
        (20, 3, False),
        (30, 4, False),
        (40, 4, True),
        (50, 4, True),
        (60, 5, False),
    )
    assert auth_history.target_at(revision, None, [], [readings]) == expected


def test_auth_state_is_chosen_by_time_on_idle_cluster():
    times = ((100, 3), (200, 3), (201, 4), (300, 4))
    idle = tuple(segment.AuthReading(t * SECOND, 9, n, False, 9, t * SECOND) for t, n in times)
    headers = [replace(header(), auth=idle)]
    targets = [auth_history.target_at(9, at, [], headers) for at in (150.0, 250.0)]
    assert targets == [auth_history.AuthTarget(3), auth_history.AuthTarget(4)]


def test_old_segments_use_the_previous_auth_revision():
    old = [
        header(auth_revision=3, last=20, ended=20 * SECOND),
        header(auth_revision=4, last=30, ended=30 * SECOND),
    ]
    assert auth_history.target_at(25, None, [], old) == auth_history.AuthTarget(3, False, True)


def test_auth_state_of_old_segments_comes_from_backups():
    old = [header(auth_revision=3, last=30, ended=30 * SECOND)]
    backups = [backup(10, 3), backup(40, 3, enabled=True)]
    assert auth_history.target_at(25, None, backups, old) == auth_history.AuthTarget(3, True, True)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (auth_history.AuthTarget(3), 3),
        (auth_history.AuthTarget(4), 3),  # no backup has these users: take the earlier ones
        (auth_history.AuthTarget(5), 5),
        (auth_history.AuthTarget(7), 6),
    ],
)
def test_base_backup_with_matching_users_is_preferred_then_earlier_users(target, expected):
    backups = (backup(100, 6), backup(100, 5), backup(50, 3), backup(50, 2))
    changes = (archive.Segment(7, 51, 99, 51.0, 99.0, "0" * 32, size=10),)
    way = RecoveryPoints(Listing(backups), changes).plan_rebuild(70, auth=target)
    assert way.base.auth_revision == expected
    assert bool(target.remarks(way.base)) is (expected != target.revision)


def test_base_backup_must_have_users_if_auth_is_enabled():
    backups = (backup(100, 5, enabled=True), backup(50, 1))
    changes = (archive.Segment(7, 51, 99, 51.0, 99.0, "0" * 32, size=10),)
    found = RecoveryPoints(Listing(backups), changes)
    assert found.plan_rebuild(70, auth=auth_history.AuthTarget(4, enabled=True)).base == backups[0]


def test_uncertain_auth_state_is_reported_even_if_backup_matches():
    assert auth_history.AuthTarget(3, uncertain=True).remarks(backup(50, 3))


def test_newest_data_has_the_most_recent_auth_state():
    def is_enabled(backups, headers):
        return auth_history.target_at(60, math.inf, backups, headers).enabled

    enabled = backup(50, 3, enabled=True)
    assert is_enabled([enabled, backup(50, 3)], [])
    assert not is_enabled([enabled], [header((60, 4, False))])
    assert not is_enabled([], [])


def test_time_after_archive_suggests_last_restorable_revision():
    reachable = archive.Segment(7, 51, 60, 51.0, 60.0, "0" * 32)
    after_gap = archive.Segment(7, 71, 80, 71.0, 80.0, "0" * 32)
    found = RecoveryPoints(Listing((backup(50, 1),)), (reachable, after_gap))
    with pytest.raises(RecoveryPointError, match="pass revision 60 "):
        found.segment_at(90.0)
