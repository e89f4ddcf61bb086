"""What the statuses and `health` say about a bootstrap, a restart and automatic repairs."""

from cluster_under_test import Cluster, eventually

DEAD_MACHINE = ("is not responding", "Start the machine")


def assert_no_machine_is_blamed(cluster: Cluster) -> None:
    for unit in cluster.units():
        log = cluster.juju.cli("show-status-log", unit, "--type", "workload", "-n", "200")
        assert not any(words in log for words in DEAD_MACHINE), log


def await_record(cluster: Cluster, words: str) -> None:
    """Wait until `health` lists a repair on every unit."""
    for unit in cluster.units():
        eventually(lambda u=unit: words in cluster.run("health", u).results["repairs"], 120)


def follower(cluster: Cluster) -> str:
    leaders = (cluster.leader(), cluster.raft_leader())
    return next(unit for unit in cluster.units() if unit not in leaders)


def test_bootstrap_reports_no_machine_fault_or_repair(cluster: Cluster):
    assert_no_machine_is_blamed(cluster)
    assert cluster.run("health").results["repairs"] == "none"


def test_frozen_member_is_reported_and_its_repair_is_recorded(cluster: Cluster):
    frozen = follower(cluster)
    cluster.shell(frozen, "systemctl kill -s STOP etcd")
    await_record(cluster, f"restarted etcd on {frozen}")
    cluster.wait_healthy(3)
    assert_no_machine_is_blamed(cluster)
    assert "is hung" in cluster.juju.cli("show-status-log", cluster.leader(), "-n", "200")


def test_every_unit_reports_that_damaged_data_was_replaced(cluster: Cluster):
    damaged = follower(cluster)
    wal = "/var/lib/etcd/current/etcd/member/wal/*.wal"
    overwrite = f"for f in {wal}; do dd if=/dev/zero of=$f bs=512 count=1 conv=notrunc; done"
    cluster.shell(damaged, f"{overwrite}; systemctl kill -s KILL etcd")
    for unit in cluster.units():
        cluster.says(unit, f"Healthy with 3 known peers; replaced the data of {damaged}")
    await_record(cluster, "its write-ahead log is damaged")
    assert_no_machine_is_blamed(cluster)
