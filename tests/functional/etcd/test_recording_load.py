"""The integration tests' load generator detects lost and altered writes."""

import signal
import time

import pytest

from integration.charm import load
from support import waiting

pytestmark = pytest.mark.slow


@pytest.fixture
def writing(cluster):
    cluster.bootstrap(3)
    with load.Load([node.client_url for node in cluster.nodes], cluster.tls, rate=100) as running:
        yield running


def until(running: load.Load, writes: int) -> None:
    limit = time.monotonic() + waiting.TIMEOUT
    while len(running.writes) < writes:
        assert time.monotonic() < limit, f"{len(running.writes)} writes"
        time.sleep(0.05)


def test_killed_leader_loses_no_writes(cluster, writing):
    until(writing, 100)
    leader = cluster.client().leader()
    victim = next(
        n for n in cluster.nodes if cluster.client(n).status(n.client_url).member_id == leader
    )
    victim.stop(signal.SIGKILL)
    until(writing, len(writing.writes) + 800)
    writing.stop()
    left = [n.client_url for n in cluster.nodes if n is not victim]
    assert writing.missing(left) == []
    kinds = {write.value is None for write in writing.writes}
    assert kinds == {True, False}


def test_lost_write_is_reported(cluster, writing):
    until(writing, 100)
    writing.stop()
    kept = next(w for w in reversed(writing.writes) if w.value is not None)
    cluster.client().delete(kept.key)
    assert [words.split(":")[0] for words in writing.missing()] == [kept.key]


def test_loss_before_the_announced_revision_is_reported(cluster, writing):
    until(writing, 100)
    writing.stop()
    made = sorted(writing.writes)
    assert writing.survived(made[50].revision) == made[-1].revision
    assert writing.lost(made[50].revision) == len(made) - 51
    cluster.client().delete(next(w.key for w in made[:50] if w.value is not None))
    assert writing.survived(made[50].revision) == 0


def test_write_by_another_client_is_reported(cluster, writing):
    until(writing, 100)
    # Use several keys, because a client may stop using one.
    keys = {write.key for write in writing.writes[-20:]}
    online, limit = cluster.client(), time.monotonic() + waiting.TIMEOUT
    while not writing.refused and time.monotonic() < limit:
        for key in keys:
            online.put(key, "foreign")
        time.sleep(0.05)
    writing.stop()
    assert any(key in refusal for key in keys for refusal in writing.refused)
