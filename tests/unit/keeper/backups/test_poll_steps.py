"""The steps of one poll of the backup scheduler, on each side of their limits."""

from __future__ import annotations

import pytest

from backup.archiver_status import ArchiverStatus
from backup.catalog import pins
from backup.catalog.pins import BackupPin
from backup.remote.encryption import Encryption
from keeper.backups import policy
from keeper.backups.policy import (
    ArchiveCheck,
    ArchiveSummary,
    BackUp,
    BackupView,
    CheckArchive,
    CheckAuth,
    Claim,
    DeleteBackups,
    ListFolder,
    Poll,
    PruneArchive,
    Renew,
    SendHeartbeat,
    Skip,
    Supervise,
    Timers,
    Verify,
    Verifying,
    Wait,
)
from support import keeper_config, memory_store
from support.any_record import replace
from unit.backup.sample_folders import OTHER, assessed, listed, remember

NOW = 1_800_000_000.0
HOUR = 3600.0
ARCHIVER = ArchiverStatus(cluster_id=7)
FOLLOWER = {"elected": False}
IDLE = {"revision": 5}  # the cluster is still at the revision of `backup`
BUSY = Verifying(frozenset({"another"}))


def backup(age: float, revision: int = 5, **changes):
    return memory_store.manifest(NOW - age, revision, **{"verified_at": NOW, **changes})


RECENT, DUE, EXPIRED = backup(100), backup(HOUR), backup(2 * HOUR, 4)


def build(*backups, options=(), folder=(), owner=(), poll=(), timers=(), status=(), **changes):
    """Return the view of an elected unit at revision 9, with hourly backups and nothing overdue.

    The keywords change the fields of the record of that name. An `owner` of None has no file.
    """
    names = {"application": "etcd", "model": "m", "model_uuid": "u"}
    config = keeper_config.build(**{"interval": HOUR, **names, **dict(options)})
    fields = dict(folder)
    if owner is not None:
        fields.setdefault("owner", replace(config.claimant.to_owner(7), **dict(owner)))
    stored = {"memory": changes.pop("memory")} if "memory" in changes else {}
    found = assessed(listed(*backups, **fields), claimant=config.claimant, **stored)
    times = dict.fromkeys(("listed_at", "heartbeat_at", "pruned_at", "swept_at"), NOW)
    check = changes.setdefault("check", ArchiveCheck(NOW))
    return BackupView(
        now=NOW,
        config=config,
        poll=replace(Poll(7, 9, "3.5.16", elected=True), **dict(poll)),
        folder=found,
        status=keeper_config.healthy_status(NOW, **{"newest_at": NOW - 10, **dict(status)}),
        timers=replace(Timers(heartbeat_period=60, checked_at=check.at, **times), **dict(timers)),
        **changes,
    )


def run(view: BackupView) -> list[policy.Step]:
    """Return the steps of a poll in which no step has any effect. It must end all the same."""
    steps = []
    for _ in range(20):
        steps.append(policy.next_step(replace(view, done=tuple(map(type, steps)))))
        if isinstance(steps[-1], Wait):
            return steps
    raise AssertionError(f"the poll does not end: {steps}")


def work(*backups, **changes) -> list[policy.Step]:
    """Return the steps of a poll, without those that only observe."""
    ignored = ListFolder, Supervise, CheckAuth, Wait
    return [each for each in run(build(*backups, **changes)) if not isinstance(each, ignored)]


@pytest.mark.parametrize(
    ("changes", "wait"),
    [
        ({}, 120),
        ({"options": {"interval": 10.0}}, 60),
        ({"folder": {"owner": OTHER}}, 60),
        ({"poll": FOLLOWER}, 300),
        ({"poll": FOLLOWER, "options": {"interval": 200.0}}, 200),
        ({"poll": FOLLOWER, "status": {"newest": ""}}, 15),
        ({"poll": FOLLOWER, "status": {"verified_id": ""}}, 60),
        ({"poll": FOLLOWER, "status": {"newest_at": NOW - 2 * HOUR}}, 60),
    ],
    ids=["elected", "frequent", "denied", "follower", "interval", "first", "unverified", "late"],
)
def test_folder_is_listed_again_after(changes, wait):
    views = (build(RECENT, timers={"listed_at": NOW - ago}, **changes) for ago in (wait - 1, wait))
    assert [type(policy.next_step(each)) for each in views] == [Supervise, ListFolder]


@pytest.mark.parametrize(("ago", "step"), [(9, Supervise), (11, ListFolder)])
def test_newly_elected_unit_needs_a_recent_listing(ago, step):
    view = build(RECENT, timers={"listed_at": NOW - ago, "elected_at": NOW})
    assert isinstance(policy.next_step(view), step)


@pytest.mark.parametrize(
    ("backups", "changes", "archives"),
    [
        ([], {}, True),
        ([], {"owner": None}, False),
        ([RECENT], {"owner": None}, True),
        ([RECENT], {"poll": {"rank": 1}}, False),
    ],
    ids=["claimed", "unused", "backed-up", "second-in-alarm"],
)
def test_one_unit_archives_once_the_folder_names_the_cluster(backups, changes, archives):
    assert policy.next_step(build(*backups, **changes)).archives == archives


@pytest.mark.parametrize(
    ("age", "revision", "steps"), [(HOUR, 5, [Skip()]), (HOUR - 1, 5, []), (HOUR, 9, [])]
)
def test_follower_only_works_out_that_a_backup_was_skipped(age, revision, steps):
    poll = {**FOLLOWER, "revision": revision}
    assert work(backup(age), poll=poll, status={"newest_at": NOW - age}) == steps


@pytest.mark.parametrize(("interval", "delay"), [(HOUR, HOUR / 2), (10.0, 60)])
def test_second_unit_in_an_alarm_leaves_the_first_time_to_back_up(interval, delay):
    views = (build(RECENT, options={"interval": interval}, poll={"rank": n}) for n in (0, 1))
    first, second = (policy.next_backup_at(each, each.folder) for each in views)
    assert second - first == delay


@pytest.mark.parametrize(("blocked", "second"), [(True, ListFolder), (False, CheckAuth)])
def test_backup_is_skipped_in_an_alarm_only_after_a_listing(blocked, second):
    steps = run(build(DUE, poll={**IDLE, "writes_blocked": blocked}))
    assert isinstance(steps[1], second) and Skip() in steps


@pytest.mark.parametrize(("ago", "seconds"), [(0, 5.0), (13, 2.0)])
def test_poll_ends_in_time_for_the_next_attempt(ago, seconds):
    view = build(DUE, timers={"backup_failed_at": NOW - ago}, status={"failures": 1})
    assert run(view)[-1] == Wait(seconds)


@pytest.mark.parametrize(
    ("backups", "changes", "step"),
    [
        ([DUE], {}, Skip),
        ([DUE], {"poll": {**IDLE, "version": "3.6.0"}}, BackUp),
        ([DUE], {"folder": {"encryption": {DUE.id: Encryption.CLEAR}}}, BackUp),
        ([DUE], {"verifying": Verifying(failed_id=DUE.id)}, Skip),
        ([replace(DUE, verified_at=None)], {}, Skip),
        ([replace(DUE, verified_at=None)], {"verifying": Verifying(failed_id=DUE.id)}, BackUp),
    ],
    ids=["same", "upgraded", "passphrase", "verified-later", "unverified", "failed"],
)
def test_idle_cluster_is_backed_up_only_if_its_backup_will_not_do(backups, changes, step):
    assert isinstance(work(*backups, **{"poll": IDLE} | changes)[0], step)


def test_scheduled_backup_of_an_idle_cluster_replaces_a_damaged_one_during_the_backoff():
    failed, sound = backup(600, damage="bad"), backup(1200)
    changes = {"options": {"interval": 600.0}, "timers": {"replacements": 99}, "poll": IDLE}
    assert isinstance(work(failed, sound, **changes)[0], BackUp)


@pytest.mark.parametrize(
    ("changes", "replacements", "replaced"),
    [
        ({"damage": "bad"}, 0, True),
        ({"damage": "bad"}, 1, False),
        ({"source_member": 1, "compared": False}, 0, True),
        ({"source_member": 1, "compared": True}, 0, False),
        ({"compared": False}, 0, False),
    ],
    ids=["damaged", "backing-off", "comparison-missed", "compared", "comparison-skipped"],
)
def test_unsound_backup_is_replaced_at_once(changes, replacements, replaced):
    steps = work(backup(10, **changes), timers={"replacements": replacements})
    assert steps[:1] == [BackUp(compare=True, urgent=True, replaces=True)] * replaced


@pytest.mark.parametrize(
    ("age", "archiver", "hole_end", "steps"),
    [
        (60, {"gap_end": 8}, 0, [BackUp(compare=True, urgent=True)]),
        (60, {}, 8, [BackUp(compare=True, urgent=True)]),
        (60, {"wanted": NOW}, 0, [BackUp(compare=True)]),
        (59, {}, 8, []),
        (60, {}, 5, []),
        (60, {}, 10, []),
        (60, {"gap_end": 8, "cluster_id": 6}, 0, []),
    ],
    ids=["gap", "hole", "users", "too-soon", "closed", "beyond-cluster", "replaced-cluster"],
)
def test_archive_gets_the_extra_backup_that_it_needs(age, archiver, hole_end, steps):
    found = work(
        backup(age),
        options={"interval": 600.0},
        archiver=replace(ARCHIVER, **archiver),
        check=ArchiveCheck(NOW, hole_end=hole_end),
        verifying=BUSY,
    )
    assert found[:1] == steps


@pytest.mark.parametrize(("interval", "period"), [(HOUR, 120.0), (110.0, 110.0)])
def test_heartbeat_comes_when_the_last_one_promised_it(interval, period):
    early, due = (
        work(backup(1), options={"interval": interval}, timers={"heartbeat_at": NOW - ago})
        for ago in (59, 60)
    )
    assert (early, due) == ([], [SendHeartbeat(period)])


@pytest.mark.parametrize(
    "changes",
    [{"owner": {"application": "renamed"}}, {"memory": remember(backup(1, 9))}],
    ids=["other-name", "unmounted"],
)
def test_no_heartbeat_goes_to_a_folder_that_is_not_known_as_ours(changes):
    assert work(RECENT, timers={"heartbeat_at": 0.0}, **changes) == []


@pytest.mark.parametrize(
    ("changes", "failed_ago", "is_written"),
    [
        ({"owner": None}, 0, True),
        ({"owner": {"token": "earlier"}}, HOUR, False),
        ({"folder": {"owner_is_outdated": True}}, HOUR, True),
        ({"folder": {"owner_is_outdated": True}}, HOUR - 1, False),
        ({"folder": {"owner_is_outdated": True}}, -1, True),
    ],
    ids=["expired", "left-to-next-backup", "outdated", "refused", "clock-set-back"],
)
def test_owner_file_is_written_again_only_after_a_listing(changes, failed_ago, is_written):
    timers = {"recorded_at": NOW - failed_ago}
    assert work(RECENT, timers=timers, **changes) == []
    steps = work(RECENT, timers={**timers, "listed_at": 0.0}, **changes)
    assert steps == [Claim(required=False)] * is_written


def test_unused_folder_is_claimed_only_for_a_backup():
    view = build(owner=None, done=(ListFolder, Supervise))
    assert policy.next_step(view) == Claim(required=True)


def renew(name, hours=13, tried_ago=HOUR, done=(ListFolder, Supervise), **fields):
    """Return the next step in a folder whose object `name` was written `hours` ago."""
    pin = BackupPin("why", "etcd/0", NOW)
    plain = {"pins": {RECENT.id: pin, "gone": pin}, "store_time": NOW}
    folder = plain | {"written_at": {name: NOW - hours * HOUR}} | fields
    timers = {"renewed_at": NOW - tried_ago}
    return policy.next_step(build(RECENT, folder=folder, timers=timers, done=done))


def test_pins_and_the_revert_marker_are_renewed_before_the_store_expires_them():
    assert renew(RECENT.id + pins.SUFFIX) == Renew((RECENT.id,), marker=False)
    assert renew("reverted-7") == Renew((), marker=True)
    assert renew("gone" + pins.SUFFIX) == Wait()


@pytest.mark.parametrize(
    "changes",
    [{"hours": 11}, {"tried_ago": HOUR - 1}, {"store_time": 0.0}, {"done": (Supervise,)}],
    ids=["young", "just-tried", "store-without-times", "not-listed"],
)
def test_renewal_waits(changes):
    assert renew("reverted-7", **changes) == Wait()


PROBE = CheckArchive(thorough=True, probe=True)


@pytest.mark.parametrize(
    ("count", "changes", "wait", "step"),
    [
        (10, {}, 150, CheckArchive()),
        (10, {"poll": IDLE}, 300, CheckArchive()),
        (5000, {}, 300, PROBE),
        (5000, {"timers": {"probed_at": NOW - 299}}, 1500, CheckArchive()),
        (5000, {"poll": IDLE}, 3000, CheckArchive()),
    ],
    ids=["small", "small-idle", "large", "just-probed", "large-idle"],
)
def test_archive_is_checked_again_after(count, changes, wait, step):
    early, due = (
        work(RECENT, archiver=ARCHIVER, check=ArchiveCheck(NOW - ago, count=count), **changes)
        for ago in (wait - 1, wait)
    )
    assert (early, due) == ([], [step])


@pytest.mark.parametrize(("ago", "steps"), [(149, []), (150, [CheckArchive()])])
def test_failed_check_of_a_large_archive_is_repeated_soon(ago, steps):
    changes = {"check": ArchiveCheck(NOW - 200, count=5000), "timers": {"checked_at": NOW - ago}}
    assert work(RECENT, archiver=ARCHIVER, **changes) == steps


@pytest.mark.parametrize(("after", "steps"), [(5, []), (6, [CheckArchive()])])
def test_archive_is_checked_at_once_when_the_newest_backup_is_gone(after, steps):
    assert work(RECENT, archiver=ARCHIVER, check=ArchiveCheck(NOW, after)) == steps


def test_check_that_never_ran_or_has_no_backup_covers_nothing():
    assert not ArchiveCheck().holds_for(build(RECENT).folder)
    assert not ArchiveCheck(NOW).holds_for(build().folder)


def test_hole_that_health_found_is_checked_thoroughly():
    steps = work(RECENT, archiver=ARCHIVER, poll={"check_requested": True})
    assert steps == [CheckArchive(thorough=True)]


def test_archive_without_a_sound_backup_is_neither_checked_nor_pruned():
    timers = {"replacements": 9, "pruned_at": 0.0}
    assert work(backup(10, damage="bad"), archiver=ARCHIVER, timers=timers) == []


PRUNING = [PruneArchive(), DeleteBackups(frozenset({EXPIRED.id}))]
LAST_ONE = {"retention": "last=1"}


@pytest.mark.parametrize(
    ("newest", "changes", "steps"),
    [
        (DUE, {}, [BackUp(compare=True), *PRUNING]),
        (DUE, {"timers": {"full_at": NOW + 1}}, [*PRUNING, BackUp(compare=True)]),
        (DUE, {"restoring": True}, [BackUp(compare=True)]),
        (DUE, {"archive": ArchiveSummary(outdated=True)}, [BackUp(compare=True), PruneArchive()]),
        (DUE, {"poll": IDLE}, [Skip()]),
        (DUE, {"poll": IDLE, "status": {"overdue": 1}}, [Skip(), *PRUNING]),
        (RECENT, {"status": {"overdue": 1}}, []),
        (RECENT, {"archiver": ARCHIVER, "timers": {"pruned_at": NOW - HOUR}}, []),
        (RECENT, {"archiver": ARCHIVER, "timers": {"pruned_at": NOW - HOUR - 1}}, PRUNING),
    ],
    ids=[
        "backup",
        "full",
        "restore",
        "unlisted",
        "skip",
        "left-over",
        "not-due",
        "early",
        "hourly",
    ],
)
def test_expired_backup_is_deleted_at_the_right_moment(newest, changes, steps):
    assert work(newest, EXPIRED, options=LAST_ONE, **changes) == steps


@pytest.mark.parametrize(("ago", "sweeps"), [(HOUR, False), (HOUR + 1, True)])
def test_interrupted_uploads_are_swept_hourly(ago, sweeps):
    assert (DeleteBackups(frozenset()) in work(DUE, timers={"swept_at": NOW - ago})) == sweeps


def test_nothing_expires_in_a_folder_that_the_cluster_may_not_write_to():
    view = build(DUE, EXPIRED, options=LAST_ONE, folder={"reverted": frozenset({7})})
    assert not policy.find_expired(view, view.folder)


UNVERIFIED = backup(100, verified_at=None)


@pytest.mark.parametrize(
    ("fields", "changes", "is_verified"),
    [
        ({}, {}, True),
        ({"taken_by": "etcd/1"}, {}, True),
        ({}, {"poll": {"rank": 1}}, True),
        ({"taken_by": "etcd/1"}, {"poll": {"rank": 1}}, False),
        ({"damage": "bad"}, {"timers": {"replacements": 9}}, False),
        ({}, {"verifying": BUSY}, False),
        ({}, {"verifying": Verifying(not_before=NOW + 1)}, False),
        ({}, {"verifying": Verifying(attempted_id=UNVERIFIED.id)}, False),
        ({}, {"options": {"verify_every": 2}}, False),
    ],
    ids=["own", "other", "alarm", "left-to-taker", "damaged", "busy", "delay", "tried", "every-2"],
)
def test_newest_backup_is_verified_once(fields, changes, is_verified):
    newest = replace(UNVERIFIED, **fields)
    assert work(newest, EXPIRED, **changes) == [Verify(newest)] * is_verified


@pytest.mark.parametrize("newest", [RECENT, UNVERIFIED], ids=["verified", "tried"])
def test_older_backup_is_not_verified_instead_of_the_newest(newest):
    older = replace(EXPIRED, verified_at=None)
    changes = {"verifying": Verifying(attempted_id=UNVERIFIED.id), "status": {"verified_id": ""}}
    assert work(newest, older, **changes) == []
