"""The dashboard and the alerts of a busy cluster with a standby. Each test continues the last."""

import math
import os
import time

import bucket
import prometheus
import pytest
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client
from support import monitoring
from support.monitoring import EVENTS, HEALTH, LOSS, PANELS, default_view

pytestmark = pytest.mark.minijuju

MIB = 1024**2
CONFIG = {"quota-backend-bytes": 64 * MIB, "recover-nospace": False}


class Watched:
    """Three units under load, a standby, and what their monitoring shows."""

    def __init__(self, cluster, store, load, server, messages):
        self.cluster, self.store, self.load = cluster, store, load
        self.server, self.messages = server, messages

    def read(self, panel: dict, query: int = 0) -> dict[str, float]:
        return self.server.values(default_view(panel["targets"][query]), "juju_application")

    def await_health(self, text: str, app: str = "etcd") -> None:
        shown = monitoring.value_mappings(HEALTH)
        eventually(lambda: shown[self.read(HEALTH).get(app, 0)]["text"] == text, 180, every=2)


@pytest.fixture(scope="module")
def watched(juju, etcd_charm, tmp_path_factory):
    store, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", num_units=3, config=CONFIG)
    juju.cli("add-machine")  # It boots meanwhile, for the standby.
    bucket.use(juju, address)
    cluster = Cluster(juju).wait_healthy(3)
    secret = cluster.run("export-credentials").results["secret-id"]
    export = juju.add_secret("export", {"export": juju.cli("show-secret", secret, "--reveal")})
    machine = max(juju.status().machines, key=int)
    juju.deploy(etcd_charm, "standby", to=machine, config={"standby-of": str(export)})
    juju.grant_secret(export, "standby")
    bucket.use(juju, address, "standby")
    standby = Cluster(juju, "standby")
    eventually(lambda: standby.units()["standby/0"].is_active, 300, every=3)
    config = prometheus.configure(tmp_path_factory.mktemp("p"), cluster, standby, every="5s")
    with (
        monitoring.alertmanager(config) as messages,
        monitoring.running(config) as server,
        cluster.writing(tmp_path_factory.mktemp("load"), rate=10) as load,
    ):
        yield Watched(cluster, store, load, server, messages)


def test_healthy_cluster_can_lose_only_seconds(watched):
    watched.await_health("Healthy")
    watched.await_health("Standby", "standby")
    time.sleep(40)  # The backup gets older than the limit below.
    eventually(lambda: watched.read(LOSS)["etcd"] < 30, every=2)
    assert watched.read(LOSS)["standby"] < 180
    assert watched.read(EVENTS) == {}


def test_loss_grows_while_the_remote_hangs(watched, juju):
    juju.ssh(watched.store, "sudo systemctl kill --signal=STOP s3")
    try:
        eventually(lambda: watched.read(LOSS)["etcd"] > 45, every=2)
    finally:
        juju.ssh(watched.store, "sudo systemctl kill --signal=CONT s3")
    eventually(lambda: watched.read(LOSS)["etcd"] < 30, every=2)


def test_every_graph_has_a_line(watched):
    def has_line(panel: dict) -> bool:
        found = watched.server.query(default_view(panel["targets"][0]))
        return any(math.isfinite(float(each["value"][1])) for each in found)

    def list_empty() -> list[str]:
        return [
            title for title, each in PANELS.items() if each is not EVENTS and not has_line(each)
        ]

    assert list_empty() == ["Failing background tasks of the keeper"]


def test_dead_member_shows_the_risk_to_quorum(watched):
    cluster = watched.cluster
    (unit,) = watched.server.values("etcd_backup_holder == 1", "juju_unit")
    cluster.kill(unit)
    try:
        watched.await_health("One failure from an outage")
        time.sleep(30)
        eventually(lambda: watched.read(LOSS)["etcd"] < 30, every=2)
    finally:
        cluster.start(unit)
    cluster.wait_healthy(3)
    watched.await_health("Healthy")


def test_restore_is_among_the_events(watched):
    watched.load.stop()
    backup = watched.cluster.run("create-backup").results["backup"]["id"]
    watched.cluster.run("restore", backup_id=backup, wait=300)
    eventually(lambda: watched.read(EVENTS).get("etcd", math.inf) < 300, 300, every=2)
    watched.cluster.wait_healthy(3)
    assert watched.server.query("min_over_time(etcd_backup_revision_lag[1h]) < 0") == []


def test_alarm_shows_and_its_message_has_the_runbook(watched):
    client = Client(watched.cluster.endpoints(), watched.load.tls, timeout=30)
    with client, pytest.raises(errors.NoSpaceError):
        for number in range(128):
            client.put(f"/big/{number}", os.urandom(MIB))
    watched.await_health("Rejects writes")

    def find_messages() -> list[dict]:
        return [m for m in watched.messages if m["labels"]["alertname"] == "EtcdAlarmArmed"]

    assert "how-to/full-database.md" in eventually(find_messages)[0]["annotations"]["runbook"]


def test_dead_cluster_stays_in_the_default_view(watched):
    watched.cluster.kill(*watched.cluster.units())
    eventually(lambda: watched.read(HEALTH)["etcd"] == 0, every=2)
