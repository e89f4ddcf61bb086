"""The proof suite's traffic against real etcd: what it records, and how it recovers."""

import signal
import time
from typing import TYPE_CHECKING, Any

import pytest

from integration.consistency import records
from integration.consistency.traffic import clients, run, wire
from support import waiting

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def peers(cluster) -> list[clients.Peer]:
    return [
        clients.Peer(f"etcd/{number}", node.client_url.removeprefix("https://"))
        for number, node in enumerate(cluster.nodes)
    ]


def until(traffic: run.Traffic, seen: Callable[[Any], object]) -> None:
    """Wait until the traffic has a record that matches."""
    limit = time.monotonic() + waiting.TIMEOUT
    while not any(seen(record) for record in list(traffic.records)):
        assert time.monotonic() < limit
        time.sleep(0.2)


def is_event(record: Any, watcher: str) -> bool:
    return isinstance(record, records.WatchResponse) and (
        record.watcher == watcher and bool(record.events)
    )


@pytest.fixture
def traffic(cluster) -> Iterator[run.Traffic]:
    cluster.bootstrap(3)
    tls = cluster.tls
    pem = (path.read_bytes() for path in (tls.ca, tls.cert, tls.key))
    one = run.Traffic(wire.Credentials(*pem))
    one.start(peers(cluster))
    yield one
    one.stop()


def test_all_operations_are_recorded(traffic):
    for kind in records.Kind:  # the rarest kind is 1% of the operations
        until(traffic, lambda r, kind=kind: getattr(r, "kind", "") is kind and not r.error)
    until(traffic, lambda r: getattr(r, "progress", False))
    for unit in ("etcd/0", "etcd/1", "etcd/2"):
        until(
            traffic,
            lambda r, unit=unit: isinstance(r, records.Probe) and r.unit == unit and r.answered,
        )
    history = traffic.stop()
    assert len(history.operations) / (history.ended - history.began) < 70, (
        "too many operations per second"
    )
    # On a busy machine, a response may be late or the raft leader may change.
    bad = [o for o in history.operations if o.error and not wire.Failed(o.error, o.outcome).silent]
    # etcd rejects a request if a user changes between its arrival and its processing.
    assert [o for o in bad if "revision of auth store is old" not in o.error] == []
    events = {
        name: [e.kv.mod_revision for r in history.responses if r.watcher == name for e in r.events]
        for name in ("watch0", "watch1", "watch2", "watch-all")
    }
    written = [
        o.header.revision
        for o in history.operations
        if o.kind is records.Kind.PUT and o.outcome is records.Outcome.OK and o.header
    ]
    for seen in events.values():
        assert max(written) == max(seen)


def test_watcher_resumes_after_a_restart(traffic, cluster):
    until(traffic, lambda r: is_event(r, "watch2"))
    victim = cluster.nodes[2]
    victim.stop(signal.SIGKILL)
    until(traffic, lambda r: getattr(r, "pinned", "") == "etcd/2" and getattr(r, "error", ""))
    victim.start()
    until(traffic, lambda r: is_event(r, "watch2") and r.asked)
    history = traffic.stop()
    seen = [
        (e.kv.mod_revision, e.kv.key)
        for r in history.responses
        if r.watcher == "watch2"
        for e in r.events
    ]
    assert len(seen) == len(set(seen))
    whole = {
        (e.kv.mod_revision, e.kv.key)
        for r in history.responses
        if r.watcher == "watch0"
        for e in r.events
    }
    assert {pair for pair in whole if pair[0] >= seen[0][0]} == set(seen)
    assert any(r.broken for r in history.responses if r.watcher == "watch2")
    free = [bool(o.error) for o in history.operations if not o.pinned]
    assert free.count(True) < free.count(False), (
        "clients that are not pinned must switch to the members that respond"
    )
