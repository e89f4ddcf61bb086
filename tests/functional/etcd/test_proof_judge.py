"""The proof suite's checker, run on histories recorded from a real etcd."""

import dataclasses
import pathlib
import signal
import sys
import time
from typing import TYPE_CHECKING

import pytest

from cluster.analysis import revision_bump
from etcd.offline import snapshot
from etcd.server import service
from etcd.server.config import InitialClusterState
from integration.consistency import judge, records
from integration.consistency.traffic import clients, run, wire

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "unit" / "proof"))

import corruptions

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    from collections.abc import Iterator

SILENT = {
    judge.Verdict.RECORDS,  # these tests have no machines
    judge.Verdict.ADVICE,  # these tests have no statuses and are too short
}
"""The violations that cannot be injected into these histories."""


def peers(cluster) -> list[clients.Peer]:
    return [
        clients.Peer(f"etcd/{number}", node.client_url.removeprefix("https://"))
        for number, node in enumerate(cluster.nodes)
    ]


@pytest.fixture
def traffic(cluster) -> Iterator[run.Traffic]:
    cluster.bootstrap(3)
    tls = cluster.tls
    one = run.Traffic(wire.Credentials(*(p.read_bytes() for p in (tls.ca, tls.cert, tls.key))))
    one.start(peers(cluster))
    yield one
    one.stop()


def hurt(cluster, member: int, seconds: float) -> None:
    """Kill a member, restart it, and then pause another member for a while."""
    victim, other = cluster.nodes[member], cluster.nodes[(member + 1) % 3]
    victim.stop(signal.SIGKILL)
    time.sleep(seconds)
    victim.start()
    time.sleep(seconds)
    other.process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    other.process.send_signal(signal.SIGCONT)
    time.sleep(seconds)


def replace(cluster, traffic, path: pathlib.Path) -> None:
    """Restore a snapshot on all members, as the charm does."""
    cluster.client().snapshot(path)
    info = snapshot.verify(path)
    time.sleep(2)
    live = cluster.client().revision()
    traffic.record(
        records.Announcement(
            at=time.monotonic(), action="restore", revision=info.revision, lost=info.revision
        )
    )
    for node in cluster.nodes:
        node.stop(signal.SIGKILL)
    listed = ",".join(f"{n.name}={n.peer_url}" for n in cluster.nodes)
    for node in cluster.nodes:
        node.data_dir.rename(node.folder / "kept")
        snapshot.restore(
            path, node.data_dir, node.name, listed, f"t-{path.stem}", node.peer_url,
            bump=revision_bump.first_revision(snapshot=info.revision, live=live) - info.revision,
        )  # fmt: skip
    for node in cluster.nodes:
        node.start(initial_cluster=listed, token=f"t-{path.stem}", initial=InitialClusterState.NEW)
    cluster.await_healthy()


def own_faults() -> set[judge.Verdict]:
    """Return the violations that known bugs in this etcd version cause."""
    # These versions report watch progress before they have sent all events.
    if service.version() < (3, 4, 25):
        return {judge.Verdict.WATCH_BOOKMARK}
    return set()


def test_judge_reports_only_real_violations(traffic, cluster, tmp_path) -> None:
    hurt(cluster, 0, 3.0)
    replace(cluster, traffic, tmp_path / "snapshot.db")
    hurt(cluster, 1, 3.0)
    history = traffic.stop()
    saved = tmp_path / "history.jsonl"
    saved.write_text("".join(history.lines()))
    patient = judge.Bounds(deaf=60, accepted=60)  # a busy machine delays events
    found = [f for f in judge.judge(history, patient).findings if f.verdict not in own_faults()]
    assert found == [], f"The history is in {saved}."
    clusters = {o.header.cluster_id for o in history.operations if o.header}
    assert len(clusters) == 2
    for name, (alter, verdict) in corruptions.ALL.items():
        other = alter(history) if verdict not in SILENT else None
        if other is not None:
            assert verdict in {f.verdict for f in judge.judge(other).findings}, name
    silent = dataclasses.replace(history, announcements=())
    assert judge.Verdict.LOST in {f.verdict for f in judge.judge(silent).findings}
