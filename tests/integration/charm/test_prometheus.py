"""One Prometheus monitors two applications. Each test continues the one before."""

from __future__ import annotations

import json
import math

import bucket
import prometheus
import pytest
import release
from cluster_under_test import Cluster, eventually

from relations import cos

pytestmark = pytest.mark.minijuju

DASHBOARD = json.loads(cos.DASHBOARD.read_text())
STARTED = "systemctl show etcd --property=InvocationID"


def default_view(target: dict) -> str:
    """Return a panel's query as Grafana sends it while every variable is `All`."""
    query = target["expr"]
    for variable in DASHBOARD["templating"]["list"][1:]:
        assert variable["current"]["value"] == "$__all"
        query = query.replace(f"${variable['name']}", variable["allValue"])
    return query


def read_top_row(server) -> dict[str, float]:
    return server.values(default_view(DASHBOARD["panels"][0]["targets"][0]), "juju_application")


@pytest.fixture(scope="module")
def server(juju, etcd_charm, tmp_path_factory):
    _, address = bucket.serve(juju)
    sizes = {"etcd": 3, "single": 1}
    for app, units in sizes.items():
        juju.deploy(etcd_charm, app, num_units=units)
        bucket.use(juju, address, app)
    clusters = [Cluster(juju, app).wait_healthy(units) for app, units in sizes.items()]
    with prometheus.running(prometheus.configure(tmp_path_factory.mktemp("p"), *clusters)) as it:
        eventually(lambda: read_top_row(it) == sizes, every=5)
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


def test_every_panel_shows_each_application(juju, server):
    for app in ("etcd", "single"):  # Without a recent write, there is no commit time to show.
        Cluster(juju, app).put("key", "value")
    committed = "rate(etcd_disk_backend_commit_duration_seconds_count[3m]) > 0"
    eventually(lambda: len(server.query(committed)) == 4, every=5)
    missing = []
    for panel in DASHBOARD["panels"]:
        for target in panel["targets"]:
            found = server.query(default_view(target))
            finite = [each["metric"] for each in found if math.isfinite(float(each["value"][1]))]
            wanted = {"etcd"} if "peer_round_trip" in target["expr"] else {"etcd", "single"}
            if {labels.get("juju_application") for labels in finite} != wanted:
                missing.append((panel["title"], target["refId"], found))
    assert missing == []
    assert len(server.query("process_start_time_seconds")) == 4, "EtcdLeaderChanges needs this"


def test_dead_cluster_is_in_the_default_view(juju, server):
    Cluster(juju, "single").kill("single/0")
    eventually(lambda: read_top_row(server) == {"etcd": 3, "single": 0}, every=5)
