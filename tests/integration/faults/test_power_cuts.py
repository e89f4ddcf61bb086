"""All machines lose power at once, and with it their unflushed data. No write is lost."""

import os

import long_copy
import pytest
import release as releases
import steps
from cluster_under_test import Cluster, eventually

from etcd.client.api import Client

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(3000)]
LARGE_VALUES = 48  # of 1 MiB each


@pytest.fixture
def load(cluster: Cluster, tmp_path_factory):
    """Write during the test. Then check the writes, and that no member had to be replaced."""

    def member_ids() -> set[int]:
        return {each["ID"] for each in cluster.members(cluster.leader())["members"]}

    before = member_ids()
    with cluster.writing(tmp_path_factory.mktemp("client")) as running:
        yield running
    cluster.check(3, running)
    assert member_ids() == before


def cut_power(cluster: Cluster, load) -> None:
    """Cut the power of all machines, boot them, and wait until they take writes again."""
    units = list(cluster.units())
    cluster.kill(*units)
    goal = len(load.writes) + 50
    cluster.start(*units)
    eventually(lambda: len(load.writes) > goal)


def test_cut_under_writes(cluster: Cluster, load):
    cut_power(cluster, load)
    cut_power(cluster, load)  # The hooks of the last boot are still running.


def test_cut_during_upgrade(cluster: Cluster, load, tmp_path):
    cluster.juju.config("etcd", {"upgrade-policy": "none"})
    old = set(releases.running(cluster).values())
    releases.stage(cluster, releases.rebuilt(cluster, tmp_path))
    units = list(cluster.units())
    for unit in units:
        steps.order(cluster, unit, ["hold after Restart"])
    cluster.run("upgrade", confirm=True)
    eventually(lambda: any(steps.is_held(cluster, unit, "Restart") for unit in units), 300)
    cut_power(cluster, load)
    eventually(lambda: not {"", *old} & set(releases.running(cluster).values()), 300, 3)
    assert len(set(releases.running(cluster).values())) == 1


def test_cut_during_and_after_defragmentation(cluster: Cluster, load):
    values = {f"large/{number}".encode(): os.urandom(1 << 20) for number in range(LARGE_VALUES)}
    with Client(load.endpoints, load.tls, timeout=30) as client:
        for key, value in values.items():
            client.put(key, value)
    follower = min(set(cluster.units()) - {cluster.raft_leader()})
    with long_copy.running(cluster, follower):
        cut_power(cluster, load)
    cluster.wait_healthy(3)
    assert "db.tmp" not in cluster.shell(follower, "ls /var/lib/etcd/current/etcd/member/snap")

    cluster.run("defrag", wait=300)
    cut_power(cluster, load)
    with Client(load.endpoints, load.tls, timeout=30) as client:
        assert {each.key: each.value for each in client.iter_prefix("large/")} == values


@pytest.mark.parametrize(
    ("unit", "boundary"),
    [
        pytest.param("etcd/0", "before os.rename current.part", id="copy is not in place"),
        pytest.param("etcd/1", "before os.rename current", id="both disks have the data"),
        pytest.param("etcd/2", "before shutil.rmtree current.part", id="only the volume has it"),
    ],
)
def test_cut_during_move_to_storage(cluster: Cluster, load, unit: str, boundary: str):
    steps.order(cluster, unit, [f"hold {boundary}"])
    cluster.juju.cli("add-storage", unit, "data=lxd,1G")
    eventually(lambda: steps.is_held(cluster, unit, boundary), 300)
    cut_power(cluster, load)
    data_dir = "grep ^data-dir /etc/etcd/etcd.conf.yaml"
    eventually(lambda: "/var/lib/juju/storage" in cluster.shell(unit, data_dir), 300)
    eventually(lambda: cluster.serves(unit))
    eventually(lambda: "current" not in cluster.shell(unit, "ls /var/lib/etcd"))
