"""The local snapshots, backups and archive of release 1.1 can be restored after a refresh."""

import archives
import bucket
import released_charms
import snapshots
from cluster_under_test import Cluster, eventually


def test_everything_that_was_stored_can_be_restored(juju, etcd_charm):
    _, address = bucket.serve(juju)
    options = {"archive": True, "archive-interval": "1s"}
    juju.deploy(released_charms.pack("6d034506", etcd_charm), "etcd", num_units=2)
    cluster = Cluster(juju).wait_healthy(2)
    (other,) = cluster.units().keys() - {cluster.leader()}
    cluster.put("stored", "in a local snapshot")
    local = snapshots.take(cluster, other)["id"]

    bucket.use(juju, address)
    juju.config("etcd", options)
    eventually(lambda: archives.writers(cluster), timeout=240)
    cluster.put("stored", "in a backup")
    backup = cluster.run("create-backup").results["backup"]["id"]
    cluster.run("pin-backup", backup_id=backup, label="from 1.1")
    cluster.put("stored", "in the archive")
    revision = cluster.status(other)["header"]["revision"]
    archives.goes_on(cluster)

    released_charms.refresh(cluster, etcd_charm)
    released_charms.check_refreshed(cluster)
    assert local in cluster.run("list-backups").results["backups"]
    for value, source in {
        "in a local snapshot": {"backup_id": local},
        "in the archive": {"revision": revision},
        "in a backup": {"backup_id": backup},
    }.items():
        snapshots.restore_and_expect(cluster, "stored", value, **source)
