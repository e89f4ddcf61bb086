"""Keepers of release 1.0 and of this revision, side by side in one cluster."""

import released_charms
from cluster_under_test import ETCDCTL, Cluster
from large_database import LIVE, PID
from mixed_revisions import refresh_unit, released_with_current_options


def test_old_and_new_keepers_check_and_defragment(juju, etcd_charm, tmp_path):
    old = released_with_current_options(etcd_charm, tmp_path, "6c38938e")
    juju.deploy(old, "etcd", num_units=3)
    cluster = Cluster(juju).wait_healthy(3)
    *new, last = sorted(cluster.units(), key=lambda unit: unit != cluster.leader())
    put = f"head -c 1048576 /dev/urandom | {ETCDCTL} put live/$n"
    cluster.shell(last, f"for n in $(seq {LIVE}); do {put}; done")
    members = cluster.everywhere(PID)

    for unit in new:
        refresh_unit(cluster, unit, etcd_charm)
        cluster.shell(unit, "systemctl restart etcd-keeper")
    cluster.wait_healthy(3)
    assert cluster.everywhere(PID) == members, "the refresh restarted etcd"

    # The old keeper ignores the request, so its member is defragmented online.
    cluster.run("defrag", wait=600)
    restarted = {unit for unit, pid in cluster.everywhere(PID).items() if pid != members[unit]}
    assert restarted == set(new)

    released_charms.refresh(cluster, etcd_charm)
    released_charms.check_refreshed(cluster)
    assert cluster.shell(last, PID).strip() == members[last]
    assert cluster.run("health").results["consistency"] == "same-hash"
