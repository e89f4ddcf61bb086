"""Storage that Juju calls attached, but that is mounted late, and at first read-only.

minijuju mounts nothing for the pool `loop`. The tests continue each other, in order.
"""

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = pytest.mark.minijuju

UNIT = "etcd/0"
DATA_DIR = "grep ^data-dir /etc/etcd/etcd.conf.yaml"
INVOCATION = "systemctl show etcd --property=InvocationID"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.model_config({"update-status-hook-interval": "10s"})
    juju.deploy(etcd_charm, "etcd", storage={"data": "loop,1G"})
    deployed = Cluster(juju).wait_healthy(1)
    deployed.put("kept", "on the move")
    return deployed


@pytest.fixture(scope="module")
def place(cluster: Cluster) -> str:
    return cluster.juju.exec("storage-get -s data/0 location", unit=UNIT).stdout.strip()


def test_status_and_check_machine_say_where_the_data_is(cluster: Cluster, place: str):
    cluster.says(UNIT, "storage is not mounted, so the data is in /var/lib/etcd")
    assert place in cluster.run("health").results["advisories"]
    results = cluster.run("check-machine", duration="1s").results
    assert results["ok"] == "false"
    assert place in results["summary"] and "add-storage" not in results["summary"]


def test_move_that_fails_stops_etcd_only_once(cluster: Cluster, place: str):
    cluster.shell(UNIT, f"mkdir /srv/volume && mount --bind -o ro /srv/volume {place}")
    cluster.says(UNIT, f"Cannot move the data to {place}", 90)
    before = cluster.shell(UNIT, INVOCATION)
    for _ in range(2):
        cluster.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=UNIT)
    assert cluster.shell(UNIT, INVOCATION) == before
    assert cluster.get("kept") == "on the move"


def test_data_moves_once_the_volume_works(cluster: Cluster, place: str):
    cluster.shell(UNIT, f"mount -o remount,bind,rw {place}")
    cluster.run("restart")
    eventually(lambda: place in cluster.shell(UNIT, DATA_DIR))
    cluster.wait_healthy(1)
    assert cluster.get("kept") == "on the move"
    assert "not mounted" not in cluster.run("health").results.get("advisories", "")
    assert not cluster.failed_hooks()
