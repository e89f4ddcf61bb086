"""The guide to bigger machines works as it is written, while clients write."""

import pytest
from cluster_under_test import Cluster
from reader import Shell, follow

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

GUIDE = "how-to/bigger-machines.md"


def test_all_machines_are_replaced_with_one_change_of_leader(juju, etcd_charm, tmp_path):
    juju.deploy(etcd_charm, "etcd", num_units=3)
    cluster = Cluster(juju).wait_healthy(3)
    shell = Shell(juju, tmp_path, etcd_charm)
    with cluster.writing(tmp_path, rate=5) as load:
        follow(GUIDE, shell, cluster, "1. Add the new units")
        follow(GUIDE, shell, cluster, "2. Move the clients")
        term = cluster.status("etcd/3")["raftTerm"]
        follow(GUIDE, shell, cluster, "3. Remove the old units")
        cluster.check(3, load)
    assert set(cluster.units()) == {"etcd/3", "etcd/4", "etcd/5"}
    assert cluster.status("etcd/3")["raftTerm"] <= term + 1
    assert load.longest_gap() < 10
