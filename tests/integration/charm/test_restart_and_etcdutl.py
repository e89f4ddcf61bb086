"""Rolling restarts on request, and an operator who uses `etcdutl` on the data directory."""

import json

from cluster_under_test import Cluster, eventually

CURRENT = "/var/lib/etcd/current"
SNAPSHOT = "/root/by-hand.db"


def restore_by_hand(cluster: Cluster, unit: str) -> None:
    """Follow etcd's guide to a restore. The charm must be paused, or it would start etcd."""
    output = cluster.shell(
        unit,
        f"systemctl stop etcd && mv {CURRENT}/etcd {CURRENT}/etcd.old && "
        f"etcdutl snapshot restore {SNAPSHOT} --data-dir {CURRENT}/etcd >/dev/null 2>&1 && "
        "chown -R etcd:etcd /var/lib/etcd && { systemctl start etcd || echo refused; }",
    )
    assert "refused" in output
    assert not cluster.serves(unit)


def pause(cluster: Cluster, paused: bool) -> None:
    cluster.juju.config("etcd", {"paused": paused})
    if paused:
        for unit in cluster.units():
            cluster.says(unit, "Paused")


def test_revocation_ends_an_open_watch_and_spares_other_clients(cluster, tmp_path):
    unit = cluster.leader()
    cluster.run("generate-client-certificates", unit, common_name="alice")
    cluster.shell(
        unit,
        "mkdir /root/alice && cd /root/alice && tar xzf ~ubuntu/etcd_client_credentials.tar.gz && "
        "systemd-run --unit=alice --working-directory=/root/alice "
        "sh -c '. ./env && exec etcdctl watch secret >seen'",
    )

    def has_seen(value: str) -> bool:
        cluster.put("secret", value)
        return value in cluster.shell(unit, "sleep 2; cat /root/alice/seen")

    eventually(lambda: has_seen("before"))
    with cluster.writing(tmp_path) as load:
        cluster.revoke("alice")
        cluster.check(3, load)
    assert not any(has_seen("after") for _ in range(5))
    cluster.shell(unit, "systemctl stop alice", ok=False)


def test_restart_action_restarts_every_member(cluster):
    with cluster.restarting():
        cluster.run("restart")
    eventually(
        lambda: all("pending" not in u.workload_status.message for u in cluster.units().values())
    )


def test_lost_stamp_and_offline_defrag_keep_the_member(cluster):
    unit = cluster.leader()
    member = cluster.status(unit)["header"]["member_id"]
    stamp = json.loads(cluster.shell(unit, f"cat {CURRENT}/stamp.json"))
    cluster.shell(unit, f": >{CURRENT}/stamp.json")
    assert "stamp.json" in cluster.run("health", unit).results["repairs"]
    cluster.shell(
        unit,
        f"systemctl stop etcd && rm {CURRENT}/stamp.json && "
        f"etcdutl defrag --data-dir {CURRENT}/etcd 2>/dev/null",
    )
    cluster.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=unit, wait=300)
    cluster.wait_healthy(3)
    assert cluster.status(unit)["header"]["member_id"] == member
    assert json.loads(cluster.shell(unit, f"cat {CURRENT}/stamp.json")) == stamp


def test_member_that_was_restored_by_hand_never_serves_and_rejoins(cluster):
    cluster.put("key", "in the snapshot")
    for each in cluster.units():
        cluster.etcdctl(each, f"snapshot save {SNAPSHOT}")
    cluster.put("key", "newer")
    unit = cluster.leader()
    pause(cluster, True)
    restore_by_hand(cluster, unit)
    print(cluster.says(unit, "replaced by hand"))
    for action in ("member-list", "endpoints", "snapshot", "list-client-certificates"):
        cluster.run(action, unit)

    pause(cluster, False)
    cluster.says(unit, "replaced the data of")
    cluster.wait_healthy(3)
    assert cluster.get("key", unit) == "newer"
    assert len(cluster.shell(unit, "ls /var/lib/etcd/kept/*/etcd*/member/snap/db").split()) == 2


def test_recover_adopts_data_that_was_restored_by_hand_on_all_units(cluster):
    pause(cluster, True)
    for unit in cluster.units():
        restore_by_hand(cluster, unit)
    pause(cluster, False)
    for unit in cluster.units():
        print(cluster.says(unit, "is not this cluster's"))
    assert "by hand" in cluster.run("recover").results["message"]
    cluster.recover()
    cluster.wait_healthy(3)
    assert cluster.get("key") == "in the snapshot"
    assert cluster.failed_hooks() == []
