"""An automatic recovery from quorum loss, when the only surviving disk has missed writes."""

import json

import archives
import bucket
import pytest
from cluster_under_test import Cluster, eventually

pytestmark = pytest.mark.minijuju


def test_recovery_keeps_writes_that_only_the_archive_has(juju, etcd_charm):
    _, address = bucket.serve(juju)
    config = {"archive-interval": "1s", "recover-quorum-loss": True}
    juju.deploy(etcd_charm, "etcd", num_units=3, config=config)
    bucket.use(juju, address)
    cluster = Cluster(juju).wait_healthy(3)
    archives.goes_on(cluster)
    survivor = next(unit for unit in cluster.units() if unit != cluster.leader())
    others = [unit for unit in cluster.units() if unit != survivor]

    cluster.kill(survivor)
    eventually(lambda: cluster.serves(cluster.leader()))
    cluster.put("/missed", "kept")
    revision = cluster.status(cluster.leader())["header"]["revision"]

    def is_archived() -> bool:
        command = "cat /var/lib/etcd-keeper/archive.json || echo {}"
        statuses = (json.loads(cluster.shell(unit, command)) for unit in others)
        return any(status.get("stored", 0) >= revision for status in statuses)

    eventually(is_archived, every=5)
    cluster.kill(*others)
    cluster.start(survivor)
    cluster.remove_dead(*others)

    cluster.wait_healthy(1, timeout=400)
    assert cluster.get("/missed") == "kept"
    assert "the surviving disks were older" in str(cluster.run("health").results)
