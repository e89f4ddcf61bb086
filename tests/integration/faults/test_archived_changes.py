"""Machines fail while changes are archived. No change reported as archived may be lost."""

import pathlib
import time

import archives
import bucket
import pytest
from cluster_under_test import Cluster, chaos

UNITS = 3

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(2400)]


@pytest.fixture(scope="module")
def store(juju) -> str:
    """The machine that serves the bucket."""
    return bucket.serve(juju)[0]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, store) -> Cluster:
    """Three units that archive their changes every second."""
    config = {"archive": "true", "archive-interval": "1s", "recover-total-loss": "true"}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, juju.status().machines[store].dns_name)
    return Cluster(juju).wait_healthy(UNITS)


def test_total_loss_loses_only_writes_not_yet_archived(
    cluster: Cluster, store: str, tmp_path: pathlib.Path
):
    with cluster.writing(tmp_path, rate=5.0) as load:
        first = archives.goes_on(cluster)
        machine = cluster.units()[first].machine
        with chaos(cluster.juju, "kill", machine, undo="start"):
            second = archives.goes_on(cluster, without=first)
        cluster.wait_healthy(UNITS)
        with chaos(cluster.juju, "pause", cluster.units()[second].machine, undo="resume"):
            archives.goes_on(cluster, without=second)
        cluster.wait_healthy(UNITS)
        with chaos(cluster.juju, "cut", store, undo="heal"):
            time.sleep(60)
        last = archives.goes_on(cluster)
        promised = archives.writers(cluster)[last]
        listed = cluster.run("list-backups").results["recoverable"]
        assert listed.endswith("no gap"), listed
        died = time.monotonic()
        cluster.lose_every_machine()
    old = [write.revision for write in load.writes if write.at < died - archives.LAG]
    cluster.check(UNITS, load, timeout=600, least=max(promised.stored, *old))
