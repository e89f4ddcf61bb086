"""Identifying corrupt members, by altering the database file of a running etcd."""

import pytest
from member_faults import VALUE, corrupt_value

import errors
from cluster.model import view
from cluster.model.view import Alarm
from etcd.admin import hash_check
from etcd.admin.hash_check import UndecidedError
from etcd.server import exit_reason


def start_with_alarm(cluster, count: int, *corrupt: int):
    """Start a cluster with some corrupt members, and an alarm that names none of them."""
    cluster.bootstrap(count)
    client = cluster.client()
    client.put("kept", VALUE)
    for number in corrupt:
        corrupt_value(cluster, cluster.nodes[number])
    client.arm(view.UNATTRIBUTED_CORRUPT)
    return client


@pytest.mark.parametrize("corrupt", [0, 1, 2])
def test_corrupt_member_is_identified(cluster, corrupt):
    client = start_with_alarm(cluster, 3, corrupt)
    with pytest.raises(errors.CorruptError):
        client.put("more", "keys")
    (wrong,) = hash_check.identify_corrupt_members(client)
    assert wrong.name == cluster.nodes[corrupt].name
    assert client.alarms() == (Alarm(wrong.id, "CORRUPT"),)
    assert [m.name for m in client.observe().members if m.corrupt] == [wrong.name]


def test_alarm_is_disarmed_if_members_agree(cluster):
    client = start_with_alarm(cluster, 3)
    assert hash_check.identify_corrupt_members(client) == ()
    assert client.alarms() == ()
    client.put("more", "keys")


def test_no_member_is_marked_corrupt_when_hashes_tie(cluster):
    client = start_with_alarm(cluster, 2, 1)
    with pytest.raises(UndecidedError, match="no majority agrees"):
        hash_check.identify_corrupt_members(client)
    assert client.alarms() == (view.UNATTRIBUTED_CORRUPT,)


def test_no_member_is_marked_corrupt_while_one_is_unreachable(cluster):
    client = start_with_alarm(cluster, 3)
    cluster.nodes[2].stop()
    with pytest.raises(UndecidedError, match="etcd-2 did not report"):
        hash_check.identify_corrupt_members(client)
    assert client.alarms() == (view.UNATTRIBUTED_CORRUPT,)


@pytest.mark.parametrize(("corrupt", "started", "differs"), [(0, 1, 1), (1, 1, 2)])
def test_startup_check_counts_differing_peers(cluster, corrupt, started, differs):
    cluster.bootstrap(
        3, snapshot_count=10
    )  # at start-up, etcd reads its peers from a raft snapshot
    client = cluster.client()
    for _ in range(40):
        client.put("kept", VALUE)
    corrupt_value(cluster, cluster.nodes[corrupt])
    node = cluster.nodes[started]
    node.stop()
    failure = exit_reason.parse_failure(node.start().wait_end())
    assert failure.differing_members == differs
    assert not failure.blames_data
    node.start(compare=False)
    cluster.await_healthy(nodes=[node])
