"""Backups and restores on a machine with a share, a hardened data root or a firewall."""

import secrets

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.minijuju, pytest.mark.timeout(1200)]

UNIT = "etcd/0"
MOUNT = "mkdir -p /srv/share /mnt/backup && mount --bind /srv/share /mnt/backup"
MISSING = "earlier backups are missing"
FIREWALL = (
    "nft 'add table inet test; flush table inet test;"
    " add chain inet test in { type filter hook input priority 0; };"
    " add rule inet test in iif != lo tcp dport 20000-29999 %s'"
)


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit that has a backup on a mounted share."""
    juju.deploy(etcd_charm, "etcd", config={"backup-interval": "30s"})
    deployed = Cluster(juju).wait_healthy(1)
    deployed.shell(UNIT, MOUNT)
    juju.config("etcd", {"backup-remote": "/mnt/backup/etcd"})
    await_new_backup(deployed)
    return deployed


def manifests(cluster: Cluster, folder: str = "/srv/share", unit: str = UNIT) -> set[str]:
    return set(cluster.shell(unit, f"find {folder} -name '2*.json'").split())


def await_new_backup(cluster: Cluster) -> None:
    before = manifests(cluster)
    cluster.put("key", secrets.token_hex(4))
    eventually(lambda: manifests(cluster) - before, every=5)


def test_backups_continue_after_data_root_is_given_to_etcd(cluster):
    cluster.wait_healthy(1)
    cluster.shell(UNIT, "chown etcd:etcd /var/lib/etcd; chmod 700 /var/lib/etcd")
    eventually(lambda: cluster.shell(UNIT, "stat -c %U /var/lib/etcd").strip() == "root", 60, 3)
    await_new_backup(cluster)
    assert cluster.shell(UNIT, "stat -c %U:%a /var/lib/etcd/current/etcd").strip() == "etcd:700"


def test_unmounted_share_stops_backups_until_it_is_mounted(cluster):
    cluster.shell(
        UNIT, "systemctl stop etcd-keeper; umount /mnt/backup; systemctl start etcd-keeper"
    )
    try:
        cluster.put("key", "unmounted")
        print(cluster.says(UNIT, MISSING))
        assert MISSING in cluster.refusal("create-backup")
        assert MISSING in cluster.run("list-backups").results["problems"]
        assert manifests(cluster, "/mnt") == set()
    finally:
        cluster.shell(UNIT, MOUNT)
    await_new_backup(cluster)
    cluster.wait_healthy(1)


def test_emptied_folder_is_used_after_start_over(cluster):
    cluster.shell(
        UNIT, "systemctl stop etcd-keeper; rm -r /srv/share/etcd/*; systemctl start etcd-keeper"
    )
    cluster.says(UNIT, "create-backup start-over=true")
    cluster.run("create-backup", start_over=True)
    await_new_backup(cluster)
    cluster.wait_healthy(1)


def test_new_unit_without_the_share_takes_no_backups(cluster):
    cluster.juju.add_unit("etcd")
    cluster.says("etcd/1", MISSING, 400)
    await_new_backup(cluster)
    assert manifests(cluster, "/mnt", "etcd/1") == set()


def test_dry_run_finds_a_firewall(cluster):
    """This needs the second unit of the previous test."""
    cluster.juju.config("etcd", reset="backup-remote")
    cluster.exec_all("apt-get update -q && apt-get install -qy nftables")
    cluster.wait_healthy(2)
    path = "/root/snapshot.db"
    cluster.etcdctl(cluster.leader(), f"snapshot save {path}")
    assert "warning" not in cluster.run("restore", path=path, dry_run=True).results
    for verdict in ("reject", "drop"):
        cluster.everywhere(FIREWALL % verdict)
        assert "20000 to 29999" in cluster.refusal("restore", path=path, dry_run=True)

    assert "20000 to 29999" in cluster.run("restore", path=path).results["warning"]
    print(cluster.says(cluster.leader(), "20000 to 29999", 400))
    assert cluster.failed_hooks() == []
