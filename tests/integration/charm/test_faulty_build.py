"""A refresh replaces the etcd of 2.1, once the upgrade policy and the pause allow it."""

import release
import released_charms
from cluster_under_test import Cluster, eventually
from unit_messages import all_say

from cluster.model import versions

WITH_250_STREAMS = "e748b27c"
STARTS = "systemctl show etcd --property=InvocationID"
CONFIG = "grep -v ^initial- /etc/etcd/etcd.conf.yaml"


def test_faulty_build_is_reported_until_it_is_replaced(juju, etcd_charm):
    def reports_fault() -> bool:
        return "faulty build" in cluster.run("health").results.get("advisories", "")

    def list_builds() -> set[str]:
        return {folder.rpartition("/etcd-")[2] for folder in release.running(cluster).values()}

    old = released_charms.pack(WITH_250_STREAMS, etcd_charm, own_build=True)
    juju.deploy(old, "etcd", num_units=3, config={"upgrade-policy": "none"})
    cluster = Cluster(juju).wait_healthy(3, 900)
    assert list_builds() < versions.FAULTY_BUILDS
    starts, configs = cluster.everywhere(STARTS), cluster.everywhere(CONFIG)

    released_charms.refresh(cluster, etcd_charm, 600)
    assert reports_fault()
    juju.config("etcd", {"upgrade-policy": "patch", "paused": True})
    all_say(cluster, "Paused")
    assert reports_fault()
    assert (cluster.everywhere(STARTS), cluster.everywhere(CONFIG)) == (starts, configs)

    juju.config("etcd", {"paused": False})
    eventually(lambda: not list_builds() & {"", *versions.FAULTY_BUILDS}, 600, 5)
    cluster.wait_healthy(3, 600)
    assert not reports_fault()
    assert cluster.everywhere(CONFIG) == configs
    assert not any("LeaseCheckpoint" in each for each in configs.values())
    groups = cluster.everywhere("systemctl show etcd --property=ControlGroup --value")
    assert set(groups.values()) == {"/etcd.service"}
    released_charms.check_refreshed(cluster)
