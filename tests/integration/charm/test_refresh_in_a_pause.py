"""A paused cluster of 2.0 with refused values and clients gets the rebuilt etcd, and then 3.7.

The tests continue each other, in order.
"""

import everyday
import pytest
import release
import released_charms
import releases as builds
import requirers
from cluster_under_test import Cluster, eventually
from stored_backups import restore
from unit_messages import all_say

from minijuju.machines import image
from minijuju.testing import packing

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

BUILT_WITH_GO_1_26 = "1ae645d2"
LATEST = builds.pinned(builds.BUNDLED[-1])
REFUSED_BY_2_0 = {"auto-compaction-retention": "24", "log-level": "loud", "snapshot-count": 5000}
GO_VERSION = "/proc/$(systemctl show etcd -p MainPID --value)/exe --version | grep ^Go.Version"
STARTS = "systemctl show etcd --property=InvocationID"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm, tmp_path_factory) -> Cluster:
    """Three units of 2.0. The application `shop` is related, and `rival` wants the same prefix."""
    old = released_charms.pack(BUILT_WITH_GO_1_26, etcd_charm, own_build=True)
    juju.deploy(old, "etcd", num_units=3, config={"authentication": True, "log-level": "warn"})
    python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    target = tmp_path_factory.mktemp("library")
    library = packing.locked_libraries(requirers.ROOT, "charm-data", target, python)
    requirer = pack_charm(requirers.CHARMS / "requirer-v1", files=library)
    for app in ("shop", "rival"):
        config = {"prefix": "/shop/", **requirers.new_certificate(app)}
        juju.deploy(requirer, app, to="0", config=config)
    juju.integrate("shop:etcd-client", "etcd:etcd-client")
    cluster = Cluster(juju)
    requirers.await_status(cluster, "shop", "active", "shop")
    return cluster.wait_healthy(3)


def writes(cluster: Cluster, app: str) -> bool:
    members = ",".join(cluster.endpoints())
    return requirers.etcdctl(cluster, app, f"put /shop/owner {app}", members) == "OK"


def read_configs(cluster: Cluster) -> list[str]:
    return list(cluster.everywhere("cat /etc/etcd/etcd.conf.yaml").values())


def test_refresh_restarts_nothing_until_the_pause_ends(cluster: Cluster, etcd_charm):
    eventually(lambda: writes(cluster, "shop"), 30)
    cluster.juju.config("etcd", REFUSED_BY_2_0 | {"paused": True})
    all_say(cluster, "log-level")
    starts = cluster.everywhere(STARTS)
    released_charms.start_refresh(cluster, etcd_charm)
    all_say(cluster, "Meanwhile, log-level='warn' applies")
    all_say(cluster, "Paused, would")
    assert "paused" in cluster.refusal("restart", reboot=True)
    assert cluster.everywhere(STARTS) == starts and writes(cluster, "shop")


def test_values_and_rebuilt_etcd_wait_for_a_dead_member(cluster: Cluster, tmp_path):
    def runs_new_build() -> bool:
        found = cluster.everywhere(f"{GO_VERSION} || true").values()
        return all(f"go{builds.GO}" in each for each in found)

    leader = cluster.leader()
    other, dead = (unit for unit in cluster.units() if unit != leader)
    starts = cluster.everywhere(STARTS)
    with cluster.writing(tmp_path, rate=3) as load:
        cluster.kill(dead)
        cluster.juju.config("etcd", {"paused": False})
        cluster.says(leader, "is not responding", 60)
        cluster.says(other, "is not responding", 60)
        assert all(cluster.shell(unit, STARTS).strip() == starts[unit] for unit in (leader, other))
        cluster.start(dead)
        eventually(runs_new_build, 150, 5)
    all_say(cluster, "Meanwhile, log-level='warn' applies")
    assert load.missing(cluster.endpoints()) == [] and load.longest_gap() < 15
    for config in read_configs(cluster):
        assert all(value in config for value in ('"24"', "5000", "warn"))
    assert writes(cluster, "shop")


def test_prefix_from_2_0_stays_with_its_application_through_a_restore(cluster: Cluster):
    juju = cluster.juju
    juju.config("etcd", {"log-level": "warn"})
    cluster.wait_healthy(3)
    path = cluster.run("snapshot").results["snapshot"]["path"]
    juju.remove_relation("shop:etcd-client", "etcd:etcd-client")
    eventually(lambda: not juju.status().apps["shop"].relations, 60)
    cluster.wait_healthy(3)
    restore(cluster, path=path)
    eventually(lambda: "shop" not in requirers.listed(cluster, "user"), 60, 3)

    juju.integrate("rival:etcd-client", "etcd:etcd-client")
    cluster.says(cluster.leader(), "holds keys that may be another client's", 60)
    juju.integrate("shop:etcd-client", "etcd:etcd-client")
    eventually(lambda: writes(cluster, "shop"), 100, 5)
    assert "rival" not in requirers.listed(cluster, "user")
    juju.remove_relation("rival:etcd-client", "etcd:etcd-client")
    eventually(lambda: not juju.status().apps["rival"].relations, 60)
    cluster.wait_healthy(3)


def test_application_keeps_its_limits_on_the_latest_etcd(cluster: Cluster):
    eventually(lambda: "run" in cluster.run("upgrade").results, 60, 5)
    cluster.run("upgrade", to=LATEST, confirm=True)
    eventually(lambda: release.versions(cluster) == {LATEST}, 100, 5)
    cluster.wait_healthy(3)
    assert writes(cluster, "shop")
    assert "permission denied" in requirers.etcdctl(
        cluster, "shop", "get /", cluster.endpoints()[0]
    )
    assert len(cluster.hashes()) == 1 and cluster.failed_hooks() == []


def test_new_unit_does_not_restart_for_an_earlier_revocation(cluster: Cluster, tmp_path):
    cluster.run("generate-client-certificates", common_name="leaked")
    cluster.revoke("leaked")
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd")
        cluster.wait_healthy(4)
    cluster.check(4, load)
    assert release.versions(cluster) == {LATEST}
    assert "may still read" not in cluster.juju.cli("show-status-log", "etcd/3", "-n", "200")
    assert not [
        line for line in everyday.read_log(cluster) if line[0] == "etcd/3" and "Restart" in line[2]
    ]
