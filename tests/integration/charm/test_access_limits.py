"""A certificate can do what its result says, also after a restore. The tests run in order."""

import pathlib

import pytest
from cluster_under_test import Cluster, eventually

import errors
from etcd.client import auth
from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow

UNITS = 2
ISSUE = "generate-client-certificates"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(etcd_charm, "etcd", num_units=UNITS)
    return Cluster(juju).wait_healthy(UNITS)


@pytest.fixture(scope="module")
def connect(cluster, tmp_path_factory):
    """Return a function that issues a certificate on a follower, and returns a client for it."""
    clients: list[Client] = []

    def issue(user: str, **params: object) -> Client:
        follower = next(name for name, unit in cluster.units().items() if not unit.leader)
        folder = pathlib.Path(tmp_path_factory.mktemp(user))
        cluster.credentials(folder, user, unit=follower, **params)
        files = TLSFiles(*(folder / name for name in ("ca.crt", "client.crt", "client.key")))
        clients.append(Client(cluster.endpoints(), files, 10.0))
        return clients[-1]

    yield issue
    for client in clients:
        client.close()


def can_write(client: Client, key: str) -> bool:
    try:
        client.put(key, "value")
    except errors.RefusedError:
        return False
    return True


def snapshot(cluster: Cluster) -> str:
    cluster.put("state", "saved")
    return cluster.run("snapshot").results["snapshot"]["path"]


def restore(cluster: Cluster, path: str) -> dict[str, str]:
    cluster.put("state", "changed")
    results = cluster.run("restore", path=path).results
    leader, read = cluster.leader(), "get --print-value-only state"
    eventually(lambda: cluster.etcdctl(leader, read, ok=False).strip() == "saved", 240, every=3)
    cluster.wait_healthy(UNITS)
    return results


def test_restores_never_open_or_lock_the_cluster(cluster, connect):
    early = connect("early")
    without = snapshot(cluster)
    for command in ("user add root:secret", "auth enable"):
        cluster.etcdctl(cluster.leader(), command)
    assert restore(cluster, without)["authentication"] == "on"
    assert not can_write(early, "/a")

    with_authentication = snapshot(cluster)
    cluster.etcdctl(cluster.leader(), "auth disable")
    assert can_write(early, "/a")
    restore(cluster, with_authentication)
    assert "true" in cluster.etcdctl(cluster.leader(), "auth status")
    eventually(lambda: can_write(early, "/a"), 30)
    assert can_write(connect("late"), "/a")


def test_limited_certificate_is_limited_or_refused(cluster, connect):
    cluster.juju.config("etcd", {"authentication": False})
    eventually(lambda: "false" in cluster.etcdctl(cluster.leader(), "auth status"), 60)
    cluster.juju.config("etcd", reset="authentication")
    assert "authentication=true" in cluster.refusal(ISSUE, common_name="app", prefix="/app/")
    cluster.juju.config("etcd", {"authentication": True})
    app = connect("app", prefix="/app/")
    assert not can_write(app, "/secret/x")
    cluster.wait_healthy(UNITS)
    eventually(lambda: can_write(app, "/app/x"), 30)


def test_reverted_auth_disable_is_reported(cluster, connect):
    assert cluster.run(ISSUE, common_name="alice").results["access"] == "admin"
    cluster.wait_healthy(UNITS)
    auth.apply_changes(connect("bob"), [auth.AuthChange(auth.AuthOperation.DISABLE)], {})
    cluster.says(cluster.leader(), "turned authentication on again", 150)
    assert "true" in cluster.etcdctl(cluster.leader(), "auth status")
    assert "auth disable" in str(cluster.run("health").results)
    assert cluster.failed_hooks() == []
