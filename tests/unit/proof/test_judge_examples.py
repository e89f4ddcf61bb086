"""Small scripted histories at the boundary between a proven and a merely possible violation."""

from __future__ import annotations

import dataclasses
import math

import pytest

from integration.consistency import judge, records
from integration.consistency.judge import Verdict

Kind = records.Kind
A, B, C = 0xA, 0xB, 0xC
KEY = "/p/a"
CUT = 3


def kv(value: str, mod: int, version: int = 1, created: int = 0, key: str = KEY) -> records.KV:
    return records.KV(key, value, created or mod, mod, version)


def op(kind: Kind, at: float, revision: int = 0, cluster: int = A, **rest) -> records.Operation:
    """Return an operation that starts at `at` and takes 0.1 s. Revision 0 means no response."""
    over = {"key": KEY, "client": f"c{at}"}
    if revision:
        header = records.Header(cluster, 1, revision)
        over |= {"answered": at + 0.1, "outcome": records.Outcome.OK, "header": header}
    return records.Operation(kind=kind, invoked=at, **(over | rest))


def put(at: float, revision: int, value: str, prev=None, cluster: int = A, **rest):
    return op(Kind.PUT, at, revision, cluster, value=value, prev=prev, **rest)


def read(at: float, revision: int, *kvs: records.KV, cluster: int = A, **rest):
    return op(Kind.LIST, at, revision, cluster, kvs=kvs, **{"key": "/p/", **rest})


def watch(at: float, asked: int = 0, revision: int = 1, cluster: int = A, **rest):
    header = None if rest.get("broken") else records.Header(cluster, 1, revision)
    over = {"connection": 1, "pinned": "etcd/0", "header": header, **rest}
    return records.WatchResponse("w", "/p/", asked=asked, at=at, **over)


def delivery(at: float, *events: records.Event, **rest) -> records.WatchResponse:
    return watch(at, revision=events[-1].kv.mod_revision, events=events, **rest)


def announce(
    at: float, revision: int = CUT, action: str = "restore", **rest
) -> records.Announcement:
    return records.Announcement(at, action, revision=revision, **{"lost": revision, **rest})


def probe(at: float, revision: int, cluster: int = A, unit: str = "etcd/0") -> records.Probe:
    return records.Probe(at, unit, True, cluster, 1, revision, 2, 1)


def verdicts(*given: records.Record, ended: float = 100.0) -> set[Verdict]:
    history = records.History.of("/p/", 0.0, ended, given)
    return {finding.verdict for finding in judge.judge(history).findings}


UNSEEN = op(Kind.DELETE, 1.0, value="d1", marker="/p/m")


def test_unacknowledged_deletion_explains_missing_key() -> None:
    one = put(0.0, 2, "1")
    assert verdicts(one, UNSEEN, read(2.0, 3)) == set()
    assert verdicts(one, UNSEEN, read(2.0, 2)) == {Verdict.LOST}  # no unused revision is left
    assert verdicts(one, read(0.5, 3), UNSEEN) == {Verdict.LOST}  # deletion sent after the read
    assert verdicts(one, read(2.0, 3)) == {Verdict.LOST}


def test_complete_watch_rules_out_unacknowledged_deletion() -> None:
    one = put(0.0, 2, "1")
    stream = (
        watch(0.0, created=True),
        delivery(0.2, records.Event(kv("1", 2))),
        watch(3.0, revision=3, progress=True),
    )
    assert verdicts(one, UNSEEN, read(2.0, 3), *stream) == {Verdict.LOST}
    assert verdicts(one, UNSEEN, read(2.0, 3), *stream[:2]) == set()


def test_unacknowledged_deletion_explains_only_one_lost_key() -> None:
    given = (put(0.0, 2, "1"), UNSEEN, read(2.0, 4), put(3.0, 5, "2"))
    assert verdicts(*given, read(4.0, 7)) == {Verdict.LOST}
    again = dataclasses.replace(UNSEEN, value="d2", client="x")
    assert verdicts(*given, again, read(4.0, 7)) == set()


def test_unacknowledged_put_explains_skipped_version() -> None:
    one = put(0.0, 2, "1")
    found = put(1.5, 0, "3"), read(2.0, 5, kv("3", 4, version=3, created=2))
    assert verdicts(one, put(1.0, 0, "2"), *found) == set()
    assert verdicts(one, *found) == {Verdict.CONTENT}


def test_recreated_key_needs_an_unused_revision() -> None:
    one, again = put(0.0, 2, "1"), put(1.5, 0, "3")
    assert verdicts(one, UNSEEN, again, read(2.0, 5, kv("3", 4))) == set()
    assert verdicts(one, UNSEEN, again, read(2.0, 5, kv("3", 3))) == {Verdict.CONTENT}


def test_only_leased_key_may_disappear_without_delete_request() -> None:
    one = put(0.0, 2, "1")
    gone = delivery(3.0, records.Event(kv("", 3), deleted=True, prev=kv("1", 2)))
    assert verdicts(one, watch(1.0, created=True, revision=2), gone) == {Verdict.INVENTED}
    leased = dataclasses.replace(one, lease=7)
    was = dataclasses.replace(kv("1", 2), lease=7)
    gone = delivery(3.0, records.Event(kv("", 3), deleted=True, prev=was))
    assert verdicts(leased, watch(1.0, created=True, revision=2), gone) == set()


def test_compare_and_swap_must_return_the_value_it_compared() -> None:
    one = put(0.0, 2, "1")
    cas = op(Kind.CAS, 1.0, 3, value="2", expected=2, prev=kv("1", 2))
    assert verdicts(one, cas) == set()
    assert verdicts(one, dataclasses.replace(cas, prev=None)) == {
        Verdict.COMPARE,
        Verdict.PREVIOUS,
    }


def test_concurrent_writes_have_any_order() -> None:
    assert verdicts(put(0.0, 3, "1", kv("2", 2)), put(0.05, 2, "2")) == set()
    assert Verdict.STALE in verdicts(put(0.0, 3, "1", kv("2", 2)), put(0.15, 2, "2"))


def test_write_at_an_observed_revision_is_stale() -> None:
    seen = op(Kind.GET, 0.0, 2, key="/p/b")
    assert verdicts(seen, put(1.0, 2, "1")) == {Verdict.STALE}
    assert verdicts(seen, put(1.0, 3, "1")) == set()


def test_serializable_read_may_be_stale() -> None:
    given = put(0.0, 2, "1"), put(1.0, 3, "2", kv("1", 2))
    old = op(Kind.GET, 2.0, 2, kvs=(kv("1", 2),))
    assert verdicts(*given, old) == {Verdict.STALE}
    assert verdicts(*given, dataclasses.replace(old, linearizable=False)) == set()
    wrong = dataclasses.replace(old, linearizable=False, kvs=())
    assert verdicts(*given, wrong) == {Verdict.LOST}


BEFORE = (
    put(0.0, 2, "1"),
    put(1.0, 3, "2", kv("1", 2)),
    put(2.0, 4, "3", kv("2", 3, version=2, created=2)),
)
SECOND = kv("2", 3, version=2, created=2)
THIRD = kv("3", 4, version=3, created=2)


def test_restored_data_must_match_announced_revision() -> None:
    good = read(20.0, 1000, SECOND, cluster=B)
    assert verdicts(*BEFORE, announce(10.0), good) == set()
    assert verdicts(*BEFORE, announce(10.0, action="total loss"), good) == set()
    assert verdicts(*BEFORE, announce(10.0, lost=None), good) == {Verdict.LOST}
    assert verdicts(*BEFORE, announce(10.0, lost=4), good) == {Verdict.LOST}
    assert verdicts(*BEFORE, good) == {Verdict.BASIS, Verdict.LOST}
    assert verdicts(*BEFORE, announce(10.0, failed=True), good) == {Verdict.BASIS, Verdict.LOST}
    more = read(20.0, 1000, THIRD, cluster=B)
    assert verdicts(*BEFORE, announce(10.0), more) == {Verdict.BASIS}


def test_unacknowledged_deletion_may_precede_restore() -> None:
    given = put(0.0, 2, "1"), put(3.0, 4, "2", None, key="/p/b"), announce(10.0, 4)
    shown = read(20.0, 1000, kv("2", 4, key="/p/b"), cluster=B)
    assert verdicts(*given, UNSEEN, shown) == set()
    assert verdicts(*given, shown) == {Verdict.BASIS}
    third = kv("3", 3, key="/p/c")
    taken = put(2.0, 3, "3", None, key="/p/c")
    both = read(20.0, 1000, kv("2", 4, key="/p/b"), third, cluster=B)
    # Every revision belongs to a known write, so the deletion cannot have happened.
    assert verdicts(*given, UNSEEN, taken, both) == {Verdict.BASIS}


def test_unacknowledged_deletion_explains_missing_key_in_both_clusters() -> None:
    other = kv("2", 4, key="/p/b")
    given = put(0.0, 2, "1"), put(3.0, 4, "2", None, key="/p/b"), announce(10.0, 4)
    later = put(4.0, 5, "3", None, key="/p/c"), op(Kind.GET, 5.0, 5)
    assert verdicts(*given, UNSEEN, *later, read(20.0, 1000, other, cluster=B)) == set()


def test_unacknowledged_deletion_may_follow_restore() -> None:
    given = put(0.0, 2, "1"), announce(10.0, 2), probe(11.0, 1000, B)
    deletion = dataclasses.replace(UNSEEN, invoked=12.0)
    assert verdicts(*given, deletion, read(20.0, 1001, cluster=B)) == set()
    assert verdicts(*given, deletion, op(Kind.GET, 20.0, 1001, B)) == set()
    assert verdicts(*given, read(20.0, 1001, cluster=B)) == {Verdict.BASIS}
    assert verdicts(*given, deletion, read(11.5, 1001, cluster=B)) == {Verdict.BASIS}


def test_restored_key_may_be_deleted_by_revoking_its_lease() -> None:
    given = put(0.0, 2, "1", lease=7), announce(10.0, 2)
    empty = read(20.0, 1001, cluster=B)

    def is_rejected(*revocations) -> bool:
        return Verdict.BASIS in verdicts(*given, *revocations, empty)

    assert not is_rejected(op(Kind.LEASE_REVOKE, 12.0, 1001, B, key="7"))
    assert not is_rejected(op(Kind.LEASE_REVOKE, 12.0, key="7"))  # no response
    assert is_rejected()
    assert is_rejected(op(Kind.LEASE_REVOKE, 12.0, 1001, B, key="8"))
    assert is_rejected(op(Kind.LEASE_REVOKE, 5.0, 3, A, key="7"))  # undone by the restore
    assert is_rejected(op(Kind.LEASE_REVOKE, 30.0, 1002, B, key="7"))


@pytest.mark.parametrize("action", ["recover", "archive"])
def test_recovery_may_keep_more_than_announced(action: str) -> None:
    more = read(20.0, 1000, THIRD, cluster=B)
    assert verdicts(*BEFORE, announce(10.0, action=action), more) == set()
    less = read(20.0, 1000, kv("1", 2), cluster=B)
    assert Verdict.BASIS in verdicts(*BEFORE, announce(10.0, action=action), less)


def test_restored_write_must_match_old_reads() -> None:
    given = put(0.0, 2, "1"), put(0.5, 0, "2"), put(0.6, 4, "3", None, key="/p/b"), announce(10.0)
    shown = read(20.0, 1000, kv("2", 3, version=2, created=2), cluster=B)
    assert verdicts(*given, shown) == set()
    read_before = op(Kind.GET, 1.0, 4, kvs=(kv("1", 2),))
    assert verdicts(*given, read_before, shown) == {Verdict.CONTENT}


def test_prev_kv_reveals_the_restored_state() -> None:
    after = put(20.0, 1001, "4", SECOND, cluster=B)
    shown = read(21.0, 1001, kv("4", 1001, version=3, created=2), cluster=B)
    assert verdicts(*BEFORE, announce(10.0), after, shown) == set()
    wrong = dataclasses.replace(after, prev=kv("1", 2))
    assert Verdict.BASIS in verdicts(*BEFORE, announce(10.0), wrong)


def test_unfinished_restore_is_ignored() -> None:
    good = read(20.0, 1000, SECOND, cluster=B)
    assert verdicts(*BEFORE, announce(5.0), announce(10.0), good) == set()
    assert verdicts(*BEFORE, announce(5.0, 2), announce(10.0), good) == set()


def test_rollback_is_valid_only_if_no_client_saw_restored_cluster() -> None:
    continued = put(30.0, 5, "4", THIRD)
    assert verdicts(*BEFORE, announce(10.0), continued) == set()
    seen = probe(20.0, 1000, B)
    assert verdicts(*BEFORE, announce(10.0), seen, continued) == {Verdict.UNCONFIRMED}


def test_two_serving_clusters_are_split_brain() -> None:
    new = put(20.0, 1001, "4", SECOND, cluster=B), put(40.0, 1002, "5", None, cluster=B)
    new = (
        new[0],
        dataclasses.replace(new[1], prev=kv("4", 1001, version=3, created=2)),
    )
    write = put(30.0, 5, "9", THIRD)
    assert verdicts(*BEFORE, announce(10.0), *new) == set()
    assert verdicts(*BEFORE, announce(10.0), *new, write) == {Verdict.SPLIT}
    late = op(Kind.GET, 30.0, 4, kvs=(THIRD,))
    assert verdicts(*BEFORE, announce(10.0), *new, late) == {Verdict.SPLIT}
    local = dataclasses.replace(late, linearizable=False)
    assert verdicts(*BEFORE, announce(10.0), *new, local) == set()
    for seconds, grants in ((29.0, True), (30.05, True), (14.0, False), (30.2, False)):
        back = records.Announcement(seconds, records.BACK)
        for given in (write, late):
            found = verdicts(*BEFORE, announce(10.0), *new, given, back)
            assert (found == set()) == grants, (seconds, given)


def test_rolled_back_writes_are_not_split_brain() -> None:
    write = put(20.0, 1001, "4", SECOND, cluster=B)
    continued = put(30.0, 5, "9", THIRD)
    assert verdicts(*BEFORE, announce(10.0), write, continued) == {Verdict.UNCONFIRMED}
    again = dataclasses.replace(write, invoked=40.0, answered=40.1, value="5", client="x")
    again = dataclasses.replace(
        again,
        header=records.Header(B, 1, 1002),
        prev=kv("4", 1001, version=3, created=2),
    )
    serves = records.Machine("etcd/0", etcd_running=True, cluster_id=B)
    given = (*BEFORE, announce(10.0), write, continued, again)
    assert verdicts(*given) == {Verdict.SPLIT}
    late = dataclasses.replace(continued, invoked=50.0, answered=50.1)
    given = (*BEFORE, announce(10.0), write, again, late)
    assert verdicts(*given, serves) == {Verdict.SPLIT}


def test_restore_after_rollback_loses_nothing() -> None:
    gone = put(20.0, 1001, "4", SECOND, cluster=B)
    continued = put(30.0, 5, "9", THIRD)
    ninth = kv("9", 5, version=4, created=2)
    again = announce(40.0, 5, lost=None), read(50.0, 2000, ninth, cluster=C)
    assert verdicts(*BEFORE, announce(10.0), gone, continued, *again) == {Verdict.UNCONFIRMED}
    older = announce(40.0, 4), read(50.0, 2000, THIRD, cluster=C)
    assert verdicts(*BEFORE, announce(10.0), gone, continued, *older) == {Verdict.UNCONFIRMED}
    older = announce(40.0, 4, lost=None), older[1]
    assert verdicts(*BEFORE, announce(10.0), gone, continued, *older) == {
        Verdict.UNCONFIRMED,
        Verdict.LOST,
    }


def test_second_restore_must_announce_its_loss() -> None:
    second = put(20.0, 1001, "4", SECOND, cluster=B)
    third = read(50.0, 2000, SECOND, cluster=C)
    assert verdicts(*BEFORE, announce(10.0), second, announce(40.0), third) == set()
    assert verdicts(*BEFORE, announce(10.0), second, announce(40.0, lost=None), third) == {
        Verdict.LOST
    }


def test_unannounced_cluster_is_reported() -> None:
    given = (*BEFORE, announce(10.0), read(20.0, 1000, SECOND, cluster=B))
    third = read(30.0, 2000, SECOND, cluster=C)
    assert verdicts(*given, third) == {Verdict.BASIS}
    assert verdicts(*given, announce(25.0), third) == set()


def test_new_cluster_must_not_reuse_revisions() -> None:
    assert Verdict.REVISIONS in verdicts(*BEFORE, announce(10.0), read(20.0, 4, SECOND, cluster=B))
    fresh = probe(21.0, 1, B, "etcd/3")  # a new member before it has the data
    canceled = watch(21.0, 4, 0, B, canceled=True, compact_revision=1000)
    good = read(20.0, 1000, SECOND, cluster=B)
    assert verdicts(*BEFORE, announce(10.0), good, fresh, canceled) == set()


def test_restore_keeps_users_up_to_its_revision() -> None:
    old = op(Kind.USER_ADD, 0.5, 2, key="old")
    edge = op(Kind.USER_ADD, 1.5, 3, key="edge")
    young = op(Kind.USER_ADD, 2.5, 4, key="young")
    given = (*BEFORE, old, edge, young, announce(10.0), read(20.0, 1000, SECOND, cluster=B))
    listed = op(Kind.USER_LIST, 21.0, 1000, B, key="", names=("root", "old", "edge"))
    assert verdicts(*given, listed) == set()
    assert verdicts(*given, dataclasses.replace(listed, names=("old",))) == set()
    assert verdicts(*given, dataclasses.replace(listed, names=("edge",))) == {Verdict.ACCOUNT}
    removed = op(Kind.USER_DELETE, 20.5, 1000, B, key="old")
    assert verdicts(*given, removed, listed) == {Verdict.ACCOUNT}
    assert verdicts(*given, removed, dataclasses.replace(listed, names=())) == set()


@pytest.mark.parametrize(("base", "expected"), [(2, set()), (3, {Verdict.ACCOUNT})])
def test_replay_keeps_users_only_up_to_its_backup(base: int, expected: set[Verdict]) -> None:
    added = op(Kind.USER_ADD, 0.5, 2, key="old")
    replayed = dataclasses.replace(announce(10.0), base=base)
    given = (*BEFORE, added, replayed, read(20.0, 1000, SECOND, cluster=B))
    assert verdicts(*given, op(Kind.USER_LIST, 21.0, 1000, B, key="", names=())) == expected


def test_lease_may_be_missing_if_stale_or_expired() -> None:
    grant = op(Kind.LEASE_GRANT, 0.5, 2, key="7", ttl=10.0)
    old = op(Kind.LEASE_LIST, 2.0, 2, key="")
    missing = op(Kind.LEASE_LIST, 3.0, 3, key="")
    shown = op(Kind.LEASE_LIST, 4.0, 4, key="", names=("7",))
    over = op(Kind.LEASE_LIST, 11.0, 9, key="")
    given = (*BEFORE, grant)
    assert verdicts(*given, old, shown, over) == set()
    assert verdicts(*given, missing) == {Verdict.LEASE}
    assert verdicts(*given, missing, shown) == set()  # the first list was only stale
    revoke = op(Kind.LEASE_REVOKE, 2.5, 4, key="7")
    assert verdicts(*given, revoke, shown) == set()  # at the same revision: either may be first
    later = op(Kind.LEASE_LIST, 5.0, 5, key="", names=("7",))
    assert verdicts(*given, revoke, later) == {Verdict.LEASE}


def test_missing_event_is_a_violation_only_if_member_has_the_revision() -> None:
    given = watch(0.0, created=True), *BEFORE
    assert verdicts(*given) == set()
    assert verdicts(*given, probe(5.0, 3)) == set()  # the member is behind
    assert verdicts(*given, probe(5.0, 4)) == {Verdict.DEAF}
    assert verdicts(*given, probe(5.0, 4), watch(14.0, broken=True)) == set()
    events = (
        records.Event(kv("1", 2)),
        records.Event(SECOND, prev=kv("1", 2)),
        records.Event(THIRD, prev=SECOND),
    )
    assert verdicts(*given, probe(5.0, 4), delivery(40.0, *events)) == set()  # delivered late


def test_watch_on_new_cluster_must_end_at_once() -> None:
    given = watch(0.0, created=True), *BEFORE, watch(11.0, broken=True)
    new = announce(10.0), read(20.0, 1000, SECOND, cluster=B)
    accepted = watch(21.0, 2, 1000, B, connection=2, created=True)
    ends = watch(21.1, 2, connection=2, broken=True)
    canceled = watch(21.1, 2, 0, B, connection=2, canceled=True, compact_revision=1000)
    assert verdicts(*given, *new, accepted, ends) == set()
    assert verdicts(*given, *new, accepted, canceled) == set()
    assert verdicts(*given, *new, accepted) == {Verdict.FOOLED}
    again = watch(22.0, 2, 1000, B, connection=3, created=True)
    assert verdicts(*given, *new, accepted, ends, again) == {Verdict.FOOLED}
    beyond = watch(21.0, 5000, 1000, B, connection=2, created=True)
    assert verdicts(*given, *new, beyond) == {Verdict.FOOLED}


def test_watch_returning_to_old_cluster_is_reported() -> None:
    given = watch(0.0, created=True), *BEFORE, watch(11.0, broken=True)
    new = announce(10.0), read(20.0, 1000, SECOND, cluster=B)
    canceled = watch(21.0, 2, 0, B, connection=2, canceled=True, compact_revision=1000)
    listed = read(22.0, 1000, SECOND, cluster=B, client="w")
    back = watch(23.0, 1001, 4, A, connection=3, created=True)
    assert verdicts(*given, *new, canceled, listed, back) == {Verdict.FOOLED}
    good = watch(23.0, 1001, 1000, B, connection=3, created=True)
    assert verdicts(*given, *new, canceled, listed, good) == set()
    unlisted = watch(23.0, 2, 1000, B, connection=3, created=True)
    assert verdicts(*given, *new, canceled, unlisted) == set()  # the watcher got an error before


def test_watch_on_old_members_may_last_until_fenced():
    new = *BEFORE, announce(10.0), read(20.0, 1000, SECOND, cluster=B, client="w")
    back = records.Announcement(30.0, records.BACK)

    def strays(until: float, heard: int = 4) -> tuple[records.WatchResponse, ...]:
        return (
            watch(31.0, 1001, 4, A, created=True),
            watch(31.1, 1001, heard, A, progress=True),
            watch(until, 1001, broken=True),
            watch(until + 1, 1001, 1000, B, connection=2, created=True),
        )

    assert verdicts(*new, back, *strays(44.9)) == set()
    assert Verdict.FOOLED in verdicts(*new, back, *strays(45.1))
    assert Verdict.FOOLED in verdicts(*new, *strays(32.0))
    assert Verdict.FOOLED in verdicts(*new, back, *strays(32.0, heard=1001))


def test_fencing_grace_period_does_not_apply_to_new_cluster():
    given = watch(0.0, created=True), *BEFORE, watch(11.0, broken=True)
    new = (
        announce(10.0),
        read(20.0, 1000, SECOND, cluster=B),
        records.Announcement(30.0, records.BACK),
    )
    silent = watch(31.0, 2, 1000, B, connection=2, created=True)
    ends = watch(40.0, 2, connection=2, broken=True)
    assert verdicts(*given, *new, silent, ends) == {Verdict.FOOLED}


def test_watch_resumed_after_rollback_is_reported() -> None:
    given = watch(0.0, created=True), *BEFORE, watch(11.0, broken=True)
    seen = probe(20.0, 1000, B), read(20.0, 1000, SECOND, cluster=B)
    over = watch(20.5, 2, 0, B, connection=2, canceled=True, compact_revision=1000)
    listed = read(21.0, 1000, SECOND, cluster=B, client="w")
    back = watch(25.0, 1001, 4, A, connection=3, created=True)
    continued = put(30.0, 5, "4", THIRD), probe(31.0, 5)
    progress = watch(40.0, 1001, 5, A, connection=3, progress=True)
    given = (*given, announce(10.0), *seen, over, listed, back, *continued, progress)
    assert verdicts(*given) == {Verdict.UNCONFIRMED, Verdict.FOOLED, Verdict.DEAF}


def test_watch_on_wrong_cluster_is_reported_once() -> None:
    given = watch(0.0, created=True), *BEFORE, watch(11.0, broken=True)
    new = announce(10.0), put(20.0, 1001, "4", SECOND, cluster=B)
    fooled = (
        watch(21.0, 2, 1000, B, connection=2, created=True),
        watch(22.0, 2, 1001, B, connection=2, progress=True),
        watch(23.0, 2, connection=2, broken=True),
        watch(24.0, 1002, 1001, B, connection=3, created=True),
    )
    history = records.History.of("/p/", 0.0, 100.0, [*given, *new, *fooled])
    found = [f.verdict for f in judge.judge(history).findings]
    assert found.count(Verdict.FOOLED) == 1


def test_event_before_start_revision_is_reported() -> None:
    given = *BEFORE, watch(3.0, 4, 4, created=True)
    assert verdicts(*given, delivery(4.0, records.Event(THIRD, prev=SECOND))) == set()
    events = (records.Event(SECOND, prev=kv("1", 2)), records.Event(THIRD, prev=SECOND))
    assert verdicts(*given, delivery(4.0, *events)) == {Verdict.WATCH_ORDER}


def test_prev_kv_may_be_missing_after_compaction() -> None:
    given = watch(0.0, created=True), *BEFORE[:2]
    events = delivery(5.0, records.Event(kv("1", 2)), records.Event(SECOND))
    assert verdicts(*given, events) == {Verdict.WATCH_PREVIOUS}
    assert verdicts(*given, events, records.Fault(3.0, "compact")) == set()


ADVICE = "No quorum. Run `juju run etcd/leader recover`"


@pytest.mark.parametrize(
    ("outage", "at", "until", "bad"),
    [
        ((40.0, 70.0), 60.0, 90.0, False),  # the advice was right when it was given
        ((40.0, 70.0), 72.0, 90.0, False),  # observed during the outage, and shown just after it
        ((40.0, 70.0), 60.0, 200.0, True),  # still shown minutes after the outage
        ((40.0, 70.0), 100.0, 101.0, True),  # given while the cluster was healthy
    ],
)
def test_destructive_advice_is_reported_if_wrong(
    outage: tuple[float, float], at: float, until: float, bad: bool
) -> None:
    times = [float(second) for second in range(220)]
    given: list[records.Record] = []
    prev = None
    for revision, second in enumerate(
        (t for t in times if not outage[0] < t < outage[1]), start=2
    ):
        given.append(put(second, revision, f"v{revision}", prev))
        prev = kv(f"v{revision}", revision, version=revision - 1, created=2)
    given += [
        records.Status(at, "etcd/0", "blocked", ADVICE),
        records.Status(until, "etcd/0", "active", "Healthy with 3 known peers"),
    ]
    assert verdicts(*given, ended=220.0) == ({Verdict.ADVICE} if bad else set())


def steady_writes() -> list[records.Record]:
    """Return one successful write per second, up to second 199."""
    given: list[records.Record] = []
    prev = None
    for revision in range(2, 200):
        given.append(put(float(revision), revision, f"v{revision}", prev))
        prev = kv(f"v{revision}", revision, version=revision - 1, created=2)
    return given


@pytest.mark.parametrize(("unit", "bad"), [("etcd/1", False), ("etcd/2", True)])
def test_advice_may_replace_only_the_member_that_is_down(unit: str, bad: bool) -> None:
    given = steady_writes()
    advice = (
        "etcd-1 is not responding. Start the machine of etcd/1, or fix the network. If the "
        f"machine is lost for good, run `juju remove-unit --force {unit}`, then "
        "`juju add-unit etcd`"
    )
    given += [
        records.Status(100.0, "etcd/0", "waiting", advice),
        records.Status(101.0, "etcd/0", "active", "Healthy with 3 known peers"),
    ]
    assert verdicts(*given, ended=200.0) == ({Verdict.ADVICE} if bad else set())


@pytest.mark.parametrize(("params", "bad"), [("", False), (" confirm=true", True)])
def test_unit_that_is_cut_off_may_advise_only_a_preview(params: str, bad: bool) -> None:
    given = steady_writes()
    advice = (
        "No quorum. If a machine is lost for good, first preview a recovery with "
        f"`juju run etcd/leader recover{params}`"
    )
    given += [
        records.Status(100.0, "etcd/0", "blocked", advice),
        records.Status(101.0, "etcd/0", "active", "Healthy with 3 known peers"),
    ]
    assert verdicts(*given, ended=200.0) == ({Verdict.ADVICE} if bad else set())


def test_figures_ignore_clients_pinned_to_one_member() -> None:
    given = [
        *BEFORE,
        put(2.5, 0, "lost"),
        put(2.6, 0, "pinned", pinned="etcd/0"),
        read(30.0, 4, THIRD),
        records.Fault(5.0, "kill", "etcd/1"),
        records.Status(0.0, "etcd/0", "active", ""),
        records.Status(0.0, "etcd/1", "active", ""),
        records.Status(6.0, "etcd/1", "waiting", ""),
        records.Status(25.0, "etcd/1", "active", ""),
    ]
    figures = judge.judge(records.History.of("/p/", 0.0, 40.0, given)).figures
    assert (figures.requests, figures.failed, figures.healthy_after) == (5, 1, 20.0)
    assert figures.longest_gap == pytest.approx(28.0)
    assert figures.longest_write_gap == pytest.approx(37.9)
    given.append(records.Status(39.0, "etcd/0", "waiting", ""))
    figures = judge.judge(records.History.of("/p/", 0.0, 40.0, given)).figures
    assert figures.healthy_after == math.inf
