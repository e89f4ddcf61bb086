"""Compaction and defragmentation of real members."""

import contextlib

import pytest

from etcd.admin import compact_defrag, membership


def fill(online, mebibytes: int) -> None:
    for number in range(mebibytes * 2):
        online.put(f"filler/{number % 2}", b"x" * (1 << 19))


def test_defrag_frees_space_and_handles_leader_last(
    cluster,
):
    cluster.bootstrap(3)
    online = cluster.client()
    online.put("kept", "1")
    fill(online, 8)
    newest = online.revision()
    assert compact_defrag.compact(online) == newest
    said: list[str] = []
    done = compact_defrag.defragment(online, say=said.append)
    assert len(done) == len(said) == 3
    assert done[-1].member.id == online.leader()
    assert all(each.reclaimed > 4 << 20 for each in done), done
    assert all(each.after < each.before for each in done)
    assert online.get("kept").value == b"1"


def test_defrag_works_on_a_single_member(cluster):
    cluster.bootstrap(3)
    (done,) = compact_defrag.defragment(cluster.client(), "etcd-1")
    assert done.member.name == "etcd-1"


def test_compact_rejects_invalid_revision(cluster):
    cluster.bootstrap(1)
    online = cluster.client()
    for number in range(5):
        online.put("a", str(number))
    assert compact_defrag.compact(online, 4) == 4
    with pytest.raises(membership.OperatorError, match="3 is already compacted"):
        compact_defrag.compact(online, 3)
    with pytest.raises(membership.OperatorError, match="latest revision is 6"):
        compact_defrag.compact(online, 7)
    assert online.get("a").value == b"4"


def test_defrag_is_rejected_while_a_member_is_dead(cluster):
    cluster.bootstrap(3)
    cluster.nodes[2].stop()
    online = cluster.client(*cluster.nodes[:2])
    with pytest.raises(membership.OperatorError, match=r"Nothing was defragmented.*etcd-2"):
        compact_defrag.defragment(online)


def test_defrag_is_rejected_while_cluster_has_a_learner(cluster):
    cluster.bootstrap(1)
    online = cluster.client()
    online.add_learner([cluster.node().peer_url])
    with pytest.raises(membership.OperatorError, match="is a learner"):
        compact_defrag.defragment(online)


def test_defrag_is_rejected_during_a_snapshot(cluster, tmp_path):
    cluster.bootstrap(1)
    online, other = cluster.client(), cluster.client()
    fill(online, 8)
    refusals: list[str] = []

    def meanwhile(_: int) -> None:
        if not refusals:
            with pytest.raises(membership.OperatorError) as caught:
                compact_defrag.defragment(other)
            refusals.append(str(caught.value))

    online.snapshot(tmp_path / "snapshot.db", progress=meanwhile)
    assert "a snapshot of etcd-0 is being taken" in refusals[0]
    assert compact_defrag.defragment(other)


def test_defrag_is_rejected_during_a_backup(cluster):
    cluster.bootstrap(1)

    def held(_):
        return contextlib.nullcontext(False)

    with pytest.raises(membership.OperatorError, match="a snapshot of etcd-0 is being taken"):
        compact_defrag.defragment(cluster.client(), alone=held)


def test_defrag_stops_when_a_member_fails(cluster):
    cluster.bootstrap(3)
    online = cluster.client()
    order = sorted(online.members().members, key=lambda m: (m.id == online.leader(), m.name))
    last = next(node for node in cluster.nodes if node.name == order[-1].name)

    def kill(_: str) -> None:
        if last.process:
            last.stop()

    with pytest.raises(membership.OperatorError, match=f"after defragmenting {order[0].name},"):
        compact_defrag.defragment(online, say=kill)
