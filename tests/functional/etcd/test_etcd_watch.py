"""The cluster monitor with real members: which changes trigger a hook."""

import itertools
import signal
import time

from backup import keeper_files
from cluster.model import view
from keeper import monitor
from keeper.monitor import ClusterMonitor
from support import keeper_config, waiting


def watch(node, leads: bool = False) -> tuple[ClusterMonitor, list[str]]:
    """Return a monitor whose polls are a minute apart, and the list of hooks that it triggered."""
    config = keeper_config.build(local=node.client_url, tls=node.tls, is_leader=leads)
    keeper_files.INPUTS.write(keeper_config.inputs(config))
    triggered: list[str] = []

    def trigger_hook() -> None:
        triggered.append("etcd/0")

    return ClusterMonitor(trigger_hook, map(float, itertools.count(60, 60)).__next__), triggered


def poll_until(watched: ClusterMonitor, triggered: list[str]) -> None:
    """Poll until a hook is triggered."""
    until, known = time.monotonic() + waiting.TIMEOUT, len(triggered)
    while len(triggered) == known:
        assert time.monotonic() < until
        watched.poll(keeper_files.INPUTS.load())
        time.sleep(0.1)
    assert len(triggered) == known + 1


def test_raising_and_clearing_an_alarm_each_trigger_one_hook(cluster):
    cluster.bootstrap(1)
    online = cluster.client()
    watched, triggered = watch(cluster.nodes[0])
    watched.poll(keeper_files.INPUTS.load())
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == []
    online.arm(view.UNATTRIBUTED_CORRUPT)
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == []  # the alarm may be brief
    watched.poll(keeper_files.INPUTS.load())
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == ["etcd/0"]
    online.disarm(view.UNATTRIBUTED_CORRUPT)
    watched.poll(keeper_files.INPUTS.load())
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == ["etcd/0"] * 2


def test_lost_quorum_triggers_hook(cluster):
    cluster.bootstrap(2)
    watched, triggered = watch(cluster.nodes[0])
    cluster.nodes[1].stop()
    poll_until(watched, triggered)


def test_losing_and_regaining_a_machine_each_trigger_a_hook(cluster):
    """A paused process looks like a dead machine to its clients."""
    cluster.bootstrap(3)
    watched, triggered = watch(cluster.nodes[0])
    watched.poll(keeper_files.INPUTS.load())
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == []
    seen = probe(watched)
    assert seen.responds == {node.name: True for node in cluster.nodes}
    assert (seen.voters, seen.responding_voters, seen.quorum_margin, seen.unreachable) == (
        3,
        3,
        1,
        (),
    )
    process = cluster.nodes[1].process
    process.send_signal(signal.SIGSTOP)
    try:
        poll_until(watched, triggered)
        seen = probe(watched)
        assert seen.unreachable == (cluster.nodes[1].name,)
        assert (seen.voters, seen.responding_voters, seen.quorum_margin) == (3, 2, 0)
    finally:
        process.send_signal(signal.SIGCONT)
    poll_until(watched, triggered)


def test_member_that_never_started_is_not_reported_unreachable(cluster):
    cluster.bootstrap(1)
    cluster.client().add_learner([cluster.node().peer_url])
    watched, triggered = watch(cluster.nodes[0], leads=True)
    for _ in range(4):
        watched.poll(keeper_files.INPUTS.load())
    assert triggered == []
    seen = probe(watched)
    assert seen.responds == {cluster.nodes[0].name: True}
    assert (seen.voters, seen.quorum_margin, seen.unreachable) == (1, 0, ())


def test_leader_triggers_repeated_hooks_while_member_is_unreachable(cluster):
    cluster.bootstrap(3)
    watched, triggered = watch(cluster.nodes[0], leads=True)
    cluster.nodes[1].stop()
    poll_until(watched, triggered)
    poll_until(watched, triggered)


def probe(watched):
    config = keeper_files.INPUTS.load().config
    with monitor.Client([config.connection.local], config.connection.tls, 3) as client:
        return monitor.probe_members(client)


def test_missing_local_member_triggers_no_hook(cluster):
    cluster.bootstrap(1)
    watched, triggered = watch(cluster.nodes[0])
    cluster.nodes[0].stop()
    watched.poll(keeper_files.INPUTS.load())
    watched.poll(keeper_files.INPUTS.load())
    assert triggered == []
