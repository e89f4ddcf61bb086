"""The keepers share a backup's comparison, and report a check that cannot finish."""

import json

import bucket
from cluster_under_test import Cluster, eventually

SHARED = "cat /var/lib/etcd-keeper/compared.json 2>/dev/null || echo {}"
MAKE_DUE = "touch -d yesterday /var/lib/etcd-keeper/data-confirmed; systemctl restart etcd-keeper"


def test_overdue_check_shows_on_every_unit_until_a_backup_compares_the_member(juju, etcd_charm):
    _, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", num_units=2)
    cluster = Cluster(juju).wait_healthy(2)
    # The raft follower's keeper is elected, and compares the backups. So it must have room.
    full = cluster.raft_leader()
    (other,) = set(cluster.units()) - {full}

    def overdue(unit: str) -> str:
        return cluster.run("health", unit).results.get("data-check", "")

    assert not overdue(full)
    cluster.shell(full, f"mount -t tmpfs -o size=8m small /var/tmp; {MAKE_DUE}")
    eventually(lambda: "/var/tmp has" in overdue(full), every=5)
    eventually(lambda: full.replace("/", "-") in overdue(other), every=5)

    juju.config("etcd", {"backup-interval": "1m"})
    bucket.use(juju, address)
    cluster.wait_healthy(2)
    cluster.run("create-backup", other)
    eventually(lambda: json.loads(cluster.shell(full, SHARED)).get("confirmed"), 300, every=5)
    eventually(lambda: not overdue(full) and not overdue(other), every=5)
