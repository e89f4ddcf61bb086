"""One Prometheus monitors two applications."""

import bucket
import prometheus
import pytest
import release
from cluster_under_test import Cluster, eventually

from support import monitoring

pytestmark = pytest.mark.minijuju

STARTED = "systemctl show etcd --property=InvocationID"


@pytest.fixture(scope="module")
def server(juju, etcd_charm, tmp_path_factory):
    _, address = bucket.serve(juju)
    sizes = {"etcd": 3, "single": 1}
    for app, units in sizes.items():
        juju.deploy(etcd_charm, app, num_units=units)
        bucket.use(juju, address, app)
    clusters = [Cluster(juju, app).wait_healthy(units) for app, units in sizes.items()]
    serving = "sum by (juju_application) (etcd_server_has_leader)"
    with monitoring.running(prometheus.configure(tmp_path_factory.mktemp("p"), *clusters)) as it:
        eventually(lambda: it.values(serving, "juju_application") == sizes, every=5)
        yield it


def test_routine_operations_fire_no_alert(juju, server, tmp_path):
    cluster = Cluster(juju)
    minor, _, patch = release.version_of(release.BUNDLED).rpartition(".")
    newer = f"{minor}.{int(patch) + 1}"
    with cluster.writing(tmp_path, rate=5):
        before = set(cluster.everywhere(STARTED).values())
        juju.config("etcd", {"max-txn-ops": 200})
        eventually(lambda: before.isdisjoint(cluster.everywhere(STARTED).values()), 300, every=10)
        cluster.wait_healthy(3)
        release.attach(cluster, release.renamed(tmp_path / "etcd.tar.gz", release.BUNDLED, newer))
        eventually(lambda: release.versions(cluster) == {newer}, 600, every=10)
        cluster.wait_healthy(3).run("create-backup")

    def is_nothing_pending() -> bool:
        assert server.query('max_over_time(ALERTS{alertstate="firing"}[2h])') == []
        return not server.query("ALERTS")

    eventually(is_nothing_pending, 300, every=15)
    assert {r["health"] for group in server.get("rules")["groups"] for r in group["rules"]} == {
        "ok"
    }
    assert len(server.query("process_start_time_seconds")) == 4, "EtcdLeaderChanges needs this"
