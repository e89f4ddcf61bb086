"""Identifying corrupt members, by altering the database file of a running etcd."""

from __future__ import annotations

import pytest

import errors
from cluster.model import view
from cluster.model.view import Alarm
from etcd.admin import hash_check
from etcd.admin.hash_check import UndecidedError
from etcd.server import exit_reason

VALUE = b"a value that no other key has"


def rot(cluster, node) -> None:
    """Change a value in the member's database, as a failing disk does; etcd goes on with it."""
    online = cluster.client(node)
    assert online.get("kept").value == VALUE, "it has all that was written before"
    # Etcd brings that to its file before it sends it: a later commit would write the page anew.
    online.snapshot(node.folder / "committed.db", node.client_url)
    path = node.data_dir / "member" / "snap" / "db"
    content = path.read_bytes()
    assert VALUE in content
    with path.open("r+b") as file:
        at = content.find(VALUE)
        while at >= 0:
            file.seek(at)
            file.write(b"x")
            at = content.find(VALUE, at + 1)


def alarmed(cluster, count: int, *rotten: int):
    """A cluster in which some members hold another value, and etcd says so of nobody."""
    cluster.found(count)
    online = cluster.client()
    online.put("kept", VALUE)
    for number in rotten:
        rot(cluster, cluster.nodes[number])
    online.arm(view.UNATTRIBUTED_CORRUPT)
    return online


@pytest.mark.parametrize("rotten", [0, 1, 2])
def test_corrupt_member_is_identified(cluster, rotten):
    online = alarmed(cluster, 3, rotten)
    with pytest.raises(errors.CorruptError):
        online.put("more", "keys")
    (wrong,) = hash_check.identify_corrupt_members(online)
    assert wrong.name == cluster.nodes[rotten].name
    assert online.alarms() == (Alarm(wrong.id, "CORRUPT"),)
    assert [m.name for m in online.observe().members if m.corrupt] == [wrong.name]


def test_alarm_is_disarmed_if_members_agree(cluster):
    online = alarmed(cluster, 3)
    assert hash_check.identify_corrupt_members(online) == ()
    assert online.alarms() == ()
    online.put("more", "keys")


def test_tie_identifies_no_member(cluster):
    online = alarmed(cluster, 2, 1)
    with pytest.raises(UndecidedError, match="no majority agrees"):
        hash_check.identify_corrupt_members(online)
    assert online.alarms() == (view.UNATTRIBUTED_CORRUPT,)


def test_missing_member_prevents_a_verdict(cluster):
    online = alarmed(cluster, 3)
    cluster.nodes[2].stop()
    with pytest.raises(UndecidedError, match="etcd-2 did not report"):
        hash_check.identify_corrupt_members(online)
    assert online.alarms() == (view.UNATTRIBUTED_CORRUPT,)


@pytest.mark.parametrize(("rotten", "started", "differs"), [(0, 1, 1), (1, 1, 2)])
def test_startup_check_counts_differing_peers(cluster, rotten, started, differs):
    cluster.found(3, snapshot_count=10)  # etcd knows its peers at its start from a raft snapshot
    online = cluster.client()
    for _ in range(40):
        online.put("kept", VALUE)
    rot(cluster, cluster.nodes[rotten])
    node = cluster.nodes[started]
    node.stop()
    failure = exit_reason.parse_failure(node.start().wait_end())
    assert failure.differing_members == differs
    assert not failure.blames_data
    node.start(compare=False)
    cluster.await_healthy(nodes=[node])
