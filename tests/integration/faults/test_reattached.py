"""Storage from removed or dead units is attached to new units."""

import json
from typing import TYPE_CHECKING, Any

import pytest
from cluster_under_test import Cluster, eventually
from unit_messages import messages

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    import jubilant


def held(juju: jubilant.Juju) -> dict[str, Any]:
    """Return Juju's details of each storage instance in the model."""
    return json.loads(juju.cli("storage", "--format", "json"))["storage"]


def disks(juju: jubilant.Juju) -> list[str]:
    """Return the IDs of the model's storage instances."""
    return sorted(held(juju))


@pytest.fixture
def cluster(juju_model, etcd_charm) -> Iterator[Cluster]:
    """Three units whose data is on detachable storage."""
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", num_units=3, storage={"data": "lxd,1G"})
        deployed = Cluster(juju).wait_healthy(3)
        yield deployed


def test_reattached_disks_restore_the_cluster(
    cluster: Cluster, etcd_charm, tmp_path: pathlib.Path
):
    with cluster.writing(tmp_path) as load:
        eventually(lambda: len(load.writes) > 500)
    load.stop()
    cluster.juju.remove_application("etcd")
    eventually(lambda: "etcd" not in cluster.juju.status().apps, timeout=300)
    assert cluster.failed_hooks() == []
    first, *others = disks(cluster.juju)
    cluster.juju.deploy(etcd_charm, "etcd", attach_storage=first)
    for disk in others:
        cluster.juju.add_unit("etcd", attach_storage=disk)
    cluster.wait_healthy(3, timeout=600)
    where = tmp_path / "again"
    where.mkdir()
    with cluster.writing(where) as writing:
        eventually(lambda: len(writing.writes) > 100)
    cluster.check(3, writing)
    load.tls = writing.tls
    assert load.missing(cluster.endpoints()) == []


@pytest.mark.minijuju
def test_cluster_waits_for_newer_volumes_until_the_operator_recovers(cluster: Cluster, etcd_charm):
    juju = cluster.juju
    leader = cluster.leader()
    behind, *others = sorted(cluster.units(), key=leader.__eq__)
    older = next(d for d, f in held(juju).items() if behind in f["attachments"]["units"])
    cluster.kill(behind)
    eventually(lambda: "OK" in cluster.etcdctl(leader, "put written last", ok=False))
    cluster.kill(*others)
    juju.remove_application("etcd", force=True)
    eventually(lambda: "etcd" not in juju.status().apps, timeout=300)
    newer = next(disk for disk in disks(juju) if disk != older)

    juju.deploy(etcd_charm, "etcd", attach_storage=older)
    (first,) = eventually(cluster.units)
    message = cluster.says(first, "waiting for the volume of")
    assert message.count("etcd-") == 2 and behind.replace("/", "-") not in message
    juju.add_unit("etcd", attach_storage=newer)
    eventually(lambda: [message.count("etcd-") for message in messages(cluster)] == [1], 300)

    assert "is not attached" in cluster.run("recover").results["message"]
    cluster.run("recover", confirm=True)
    cluster.wait_healthy(2, timeout=600)
    assert cluster.get("written") == "last"


def test_disk_of_another_cluster_is_moved_aside(juju_model, etcd_charm):
    with juju_model() as juju:
        cluster = Cluster(juju)
        juju.deploy(etcd_charm, "etcd", storage={"data": "lxd,1G"})
        cluster.wait_healthy(1)
        cluster.put("written", "there")
        juju.remove_application("etcd")
        eventually(lambda: "etcd" not in juju.status().apps, timeout=300)
        (disk,) = disks(juju)
        juju.deploy(etcd_charm, "etcd")
        cluster.wait_healthy(1)
        cluster.put("written", "here")
        juju.add_unit("etcd", attach_storage=disk)
        cluster.wait_healthy(2)
        new = next(unit for unit in cluster.units() if unit != cluster.leader())
        assert cluster.get("written", new) == "here"
        kept = "/var/lib/juju/storage/data/*/kept/*"
        assert "replaced by generation" in cluster.shell(new, f"cat {kept}/kept.json")
        cluster.shell(new, f"grep -q there {kept}/etcd/member/wal/*.wal")


@pytest.mark.minijuju
def test_reattached_disks_restore_quorum(cluster: Cluster, tmp_path: pathlib.Path):
    survivor = cluster.leader()
    before = cluster.members(survivor)["header"]["cluster_id"]
    with cluster.writing(tmp_path) as load:
        cluster.lose_all_but(survivor)
    for disk, facts in sorted(held(cluster.juju).items()):
        if survivor not in facts.get("attachments", {}).get("units", {}):
            cluster.juju.add_unit("etcd", attach_storage=disk)
    cluster.check(3, load, timeout=600)
    assert cluster.members(survivor)["header"]["cluster_id"] == before
