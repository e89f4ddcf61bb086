"""Point-in-time replay of a random history reproduces what etcd held at each revision."""

import os
import shutil

import etcd_cluster
import pytest
import recorded_history

import errors
from etcd import proto
from etcd.changelog import kv_hash, replay
from etcd.changelog.leases import ArchivedLeases
from etcd.offline import snapshot

pytestmark = pytest.mark.slow

MOMENTS = int(os.environ.get("MOMENTS", "3"))
"""How many points in time are restored, each by truncating and by rolling forward."""


@pytest.fixture
def history(cluster):
    cluster.bootstrap(1)
    played = recorded_history.History(cluster, seed=MOMENTS)
    played.play(300 + 10 * MOMENTS, MOMENTS)
    return played


def test_offline_hash_matches_etcd(cluster, history):
    client = cluster.client()
    newest = history.bases[-1]
    for revision in {newest.revision, (newest.revision + newest.compacted) // 2}:
        reported = client.hash_kv(cluster.nodes[0].client_url, revision)
        assert kv_hash.matches_hash(
            newest.path, reported.revision, reported.compact_revision, reported.hash
        )


def made(history, state, forward: bool):
    """Build a snapshot of a state, from a base snapshot that has the same users."""
    if forward:
        bases = [b for b in reversed(history.bases) if b.revision <= state.revision]
    else:
        bases = [*history.bases, *history.last_chances]
        bases = [b for b in bases if b.compacted <= state.revision <= b.revision]
    base = next(base for base in bases if base.auth == state.auth)
    path = base.path.with_name("made")
    shutil.copyfile(base.path, path)
    options = {"leases": lambda _: ArchivedLeases(history.leases)}
    if forward:
        replay.roll_forward(path, history.segments, state.revision, history.cluster_id, **options)
    else:
        replay.truncate(path, state.revision, **options)
    return path


def served(cluster, path, number: int) -> tuple[etcd_cluster.Node, object]:
    """Restore a snapshot with etcd's own tool, and start a member on it."""
    node = etcd_cluster.Node(f"again-{number}", cluster.folder / f"again-{number}", cluster.tls)
    cluster.nodes.append(node)
    initial = f"{node.name}={node.peer_url}"
    snapshot.restore(path, node.data_dir, node.name, initial, f"t-{number}", node.peer_url)
    node.start(initial_cluster=initial, token=f"t-{number}")
    cluster.await_healthy(nodes=[node])
    return node, cluster.client(node)


@pytest.mark.timeout(900 + 30 * MOMENTS)
def test_replay_restores_any_revision(cluster, history):
    older = None
    count = 0
    for state in history.states:
        for forward in (False, True):
            path = made(history, state, forward)
            count += 1
            info = snapshot.verify(path)
            assert (info.revision, info.auth_enabled) == (state.revision, state.auth)
            assert info.hashed and "alarms" not in info.extra_state
            node, client = served(cluster, path, count)
            try:
                check(cluster, client, node, history, state, older)
            finally:
                node.stop()
            shutil.rmtree(node.folder)
        older = state
    assert count == 2 * MOMENTS


def check(cluster, client, node, history, state, older) -> None:
    """Compare a member on a restored snapshot with the recorded state at that revision."""
    leases = {lease for *_, lease in state.keys.values()} - {0}
    expiring = any(history.leases[lease] == recorded_history.SHORT for lease in leases)
    assert recorded_history.state(client, state.revision).keys == state.keys
    if older is not None:
        try:
            assert recorded_history.state(client, older.revision).keys == older.keys
        except errors.CompactedError:
            assert any(base.compacted > older.revision for base in history.bases)
    for lease in leases:
        if history.leases[lease] == recorded_history.SHORT:
            continue  # the lease may have expired again
        request = proto.LeaseTimeToLiveRequest(ID=lease, keys=True)
        response = client.transport.call("Lease/LeaseTimeToLive", request)
        attached = {key for key, (*_, found) in state.keys.items() if found == lease}
        assert (response.grantedTTL, set(response.keys)) == (history.leases[lease], attached)
    revision = client.put("next", "x")
    assert revision == state.revision + 1 or (expiring and revision > state.revision)
    client.compact(revision, physical=True)
    client.defragment(node.client_url)
    kept = recorded_history.state(client, revision)
    node.stop()
    node.start()
    cluster.await_healthy(nodes=[node])
    assert recorded_history.state(client, revision) == kept


def test_offline_hash_matches_etcd_after_all_keys_are_deleted(cluster):
    """A wrong hash would make every later point in time fail its verification."""
    cluster.bootstrap(1)
    client, path = cluster.client(), cluster.folder / "taken.db"
    kept = [client.put(f"key-{number % 3}", "x") for number in range(6)][-1]
    gone = [client.delete(f"key-{number}") for number in range(3)]
    client.snapshot(path, durable=False)
    client.compact(kept, physical=True)
    for revision in gone:
        reported = client.hash_kv(cluster.nodes[0].client_url, revision)
        assert reported.compact_revision == kept
        assert kv_hash.matches_hash(path, revision, kept, reported.hash)
