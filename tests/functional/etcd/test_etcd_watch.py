"""The cluster monitor with real members: which changes trigger a hook."""

from __future__ import annotations

import itertools
import json
import pathlib
import signal
import time

from backup import keeper_files
from cluster.model import view
from keeper import monitor
from keeper.monitor import ClusterMonitor
from support import waiting


def watch(node, folder: pathlib.Path, leads: bool = False) -> tuple[ClusterMonitor, list[str]]:
    """Return a monitor whose polls are a minute apart, and the list of hooks that it triggered."""
    values = {"unit": "etcd/0", "member": node.name, "endpoints": [], "local": node.client_url}
    values |= {"generation": 1, "token": "t", "folder": "", "interval": 0, "retention": ""}
    values |= {name: str(getattr(node.tls, name)) for name in ("ca", "cert", "key")}
    path = folder / "keeper.json"
    path.write_text(json.dumps({**values, "leads": leads}))
    triggered: list[str] = []

    def trigger_hook() -> None:
        triggered.append("etcd/0")

    return ClusterMonitor(
        trigger_hook, path, map(float, itertools.count(60, 60)).__next__
    ), triggered


def poll_until(watched: ClusterMonitor, triggered: list[str]) -> None:
    """Poll until a hook is triggered."""
    until, known = time.monotonic() + waiting.TIMEOUT, len(triggered)
    while len(triggered) == known:
        assert time.monotonic() < until
        watched.poll()
        time.sleep(0.1)
    assert len(triggered) == known + 1


def test_raising_and_clearing_an_alarm_each_trigger_one_hook(cluster, tmp_path):
    cluster.bootstrap(1)
    online = cluster.client()
    watched, triggered = watch(cluster.nodes[0], tmp_path)
    watched.poll()
    watched.poll()
    assert triggered == []
    online.arm(view.UNATTRIBUTED_CORRUPT)
    watched.poll()
    assert triggered == []  # the alarm may be brief
    watched.poll()
    watched.poll()
    assert triggered == ["etcd/0"]
    online.disarm(view.UNATTRIBUTED_CORRUPT)
    watched.poll()
    watched.poll()
    assert triggered == ["etcd/0"] * 2


def test_lost_quorum_triggers_hook(cluster, tmp_path):
    cluster.bootstrap(2)
    watched, triggered = watch(cluster.nodes[0], tmp_path)
    cluster.nodes[1].stop()
    poll_until(watched, triggered)


def test_losing_and_regaining_a_machine_each_trigger_a_hook(cluster, tmp_path):
    """A paused process looks like a dead machine to its clients."""
    cluster.bootstrap(3)
    watched, triggered = watch(cluster.nodes[0], tmp_path)
    watched.poll()
    watched.poll()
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


def test_member_that_never_started_is_not_reported_unreachable(cluster, tmp_path):
    cluster.bootstrap(1)
    cluster.client().add_learner([cluster.node().peer_url])
    watched, triggered = watch(cluster.nodes[0], tmp_path, leads=True)
    for _ in range(4):
        watched.poll()
    assert triggered == []
    seen = probe(watched)
    assert seen.responds == {cluster.nodes[0].name: True}
    assert (seen.voters, seen.quorum_margin, seen.unreachable) == (1, 0, ())


def test_leader_triggers_repeated_hooks_while_member_is_unreachable(cluster, tmp_path):
    cluster.bootstrap(3)
    watched, triggered = watch(cluster.nodes[0], tmp_path, leads=True)
    cluster.nodes[1].stop()
    poll_until(watched, triggered)
    poll_until(watched, triggered)


def probe(watched):
    config = config_of(watched)
    with monitor.Client([config.local], config.tls, 3) as client:
        return monitor.probe_members(client)


def config_of(watched: ClusterMonitor) -> keeper_files.Config:
    return keeper_files.CONFIG.at(watched._config).load()


def test_missing_local_member_triggers_no_hook(cluster, tmp_path):
    cluster.bootstrap(1)
    watched, triggered = watch(cluster.nodes[0], tmp_path)
    cluster.nodes[0].stop()
    watched.poll()
    watched.poll()
    assert triggered == []
