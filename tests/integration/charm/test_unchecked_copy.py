"""A new member that has copied a damaged raft leader cannot outvote the correct member."""

import snapshots
from cluster_under_test import Cluster, eventually

CURRENT = "/var/lib/etcd/current"
DATABASE = f"{CURRENT}/etcd/member/snap/db"


def test_both_versions_stay_until_the_operator_chooses(juju, etcd_charm):
    juju.deploy(etcd_charm, "etcd")
    cluster = Cluster(juju).wait_healthy(1)
    correct = cluster.leader()
    cluster.put("kept", "original-value")
    # After a restore, new members get the database itself instead of the raft log.
    cluster.run("restore", path=cluster.run("snapshot").results["snapshot"]["path"])
    cluster.wait_healthy(1)
    juju.add_unit("etcd")
    (damaged,) = cluster.wait_healthy(2).units().keys() - {correct}
    eventually(lambda: "unchecked-copy" not in cluster.shell(damaged, f"ls {CURRENT}"), every=3)

    cluster.shell(
        damaged,
        f"for at in $(grep -abo original-value {DATABASE} | cut -d: -f1); "
        f"do printf X | dd of={DATABASE} bs=1 seek=$at conv=notrunc status=none; done",
    )
    cluster.run("move-leader", to=damaged)
    juju.add_unit("etcd")
    (copy,) = cluster.units().keys() - {correct, damaged}
    cluster.wait_healthy(3)
    assert cluster.get("kept", copy) == "Xriginal-value"
    # Do not wait ten minutes for the periodic comparison.
    cluster.shell(
        correct,
        "touch -d yesterday /var/lib/etcd-keeper/data-confirmed; systemctl restart etcd-keeper",
    )
    for unit in cluster.units():
        cluster.says(unit, f"juju run {correct} snapshot")
    assert cluster.get("kept", correct) == "original-value"

    path = cluster.run("snapshot", correct).results["snapshot"]["path"]
    snapshots.restore_and_expect(cluster, "kept", "original-value", path=path)
    assert cluster.failed_hooks() == []
