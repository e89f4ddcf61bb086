"""Relations that are removed, or that vanish without `relation-broken`, on every endpoint."""

import pathlib
import shutil
import ssl
import sys

import behind_haproxy
import bundles
import client_trust
import pytest
import requirers
from cluster_under_test import Cluster, eventually
from requirers import await_access

from minijuju.machines import image
from minijuju.testing import packing

UNIT = "etcd/0"
IDLE = "/run/etcd-charm/idle.json"


@pytest.fixture(scope="module")
def deployed(juju, etcd_charm, easyrsa_charm, pack_charm, on_minijuju, tmp_path_factory):
    """One unit of etcd, and an unrelated application for each of its endpoints."""
    if not on_minijuju:
        pytest.skip("only minijuju can drop a relation")
    folder = tmp_path_factory.mktemp("charms")
    juju.model_config({"minijuju-remote-applications": "new", "update-status-hook-interval": "1h"})
    juju.deploy(
        etcd_charm, "etcd", config={"trust-client-authority": True, "backup-interval": "0"}
    )
    juju.deploy(easyrsa_charm, "first-ca")
    juju.deploy(easyrsa_charm, "second-ca", to="0")
    python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    library = packing.locked_libraries(
        requirers.ROOT, "charm-data", tmp_path_factory.mktemp("library"), python
    )
    config = {"prefix": "/new/", **requirers.new_certificate("new")}
    requirer = pack_charm(requirers.CHARMS / "requirer-v1", files=library)
    juju.deploy(requirer, "new", to="0", config=config)
    idle = {"src/write.py": "import signal\nsignal.pause()"}
    juju.deploy(pack_charm(requirers.CHARMS / "consumer", files=idle), "consumer", to="0")
    juju.deploy(pack_charm(requirers.CHARMS / "observer"), "observer")
    rclone = shutil.which("rclone", path=str(pathlib.Path(sys.executable).parent))
    juju.deploy(bundles.pack("s3", folder), to="1", resources={"rclone": str(rclone)})
    packages = {"packages": str(behind_haproxy.download_packages())}
    juju.deploy(bundles.pack("haproxy", folder), to="1", resources=packages)
    return Cluster(juju).wait_healthy(1)


@pytest.fixture
def cluster(deployed):
    """The cluster. It must end the test healthy, and must never have failed a hook."""
    yield deployed
    assert not deployed.failed_hooks()
    assert "no address" not in deployed.juju.cli("show-status-log", UNIT, "-n", "200")
    deployed.wait_healthy(1, timeout=60)


def update_status(cluster: Cluster) -> None:
    cluster.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=UNIT)


def drop(cluster: Cluster, endpoint: str, departed: bool = False) -> None:
    """Drop the endpoint's newest relation, at a time when `update-status` would end early."""

    def is_idle() -> bool:
        update_status(cluster)
        return IDLE in cluster.shell(UNIT, f"ls {IDLE} 2>/dev/null", ok=False)

    cluster.wait_healthy(1, timeout=60)
    eventually(is_idle, 60, every=3)
    name = cluster.juju.exec(f"relation-ids {endpoint}", unit=UNIT).stdout.split()[-1]
    flags = ["--departed"] if departed else []
    cluster.juju.cli("chaos", "drop-relation", name.partition(":")[2], *flags)
    if not departed:
        update_status(cluster)


def test_ca_loses_its_clients_with_its_relation(cluster, tmp_path):
    def relate(ca: str) -> ssl.SSLContext:
        cluster.juju.integrate("etcd:certificates", ca)
        client = client_trust.easyrsa_client(cluster, tmp_path)
        eventually(lambda: client_trust.gateway_access(cluster, client) == {True})
        # From now on, only etcd's check of the client can make a request fail.
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
        return client

    def is_rejected(client: ssl.SSLContext) -> bool:
        cluster.wait_healthy(1, timeout=60)
        return client_trust.gateway_access(cluster, client) == {False}

    first = relate("first-ca")
    cluster.juju.remove_relation("etcd:certificates", "first-ca")
    cluster.says(UNIT, "is no longer used", 60)
    eventually(lambda: is_rejected(first) and not cluster.juju.status().apps["first-ca"].relations)
    second = relate("second-ca")
    assert is_rejected(first)

    cluster.run("finish-rotation")
    drop(cluster, "certificates")
    eventually(lambda: is_rejected(second), 60)
    cluster.run("finish-rotation")


@pytest.mark.parametrize("departed", [False, True], ids=["no hook", "departed"])
def test_db_client_loses_access(cluster, departed):
    """The second case also shows that a new relation works while the first is still listed."""
    cluster.juju.integrate("consumer:db", "etcd:db")
    # The copy stays usable whatever the application does with its own files.
    cluster.shell(UNIT, "mkdir -p /var/lib/consumer/copy")
    requirers.install(
        cluster, "consumer", "etcdctl", requirers.DB_ETCDCTL.replace("settings", "copy")
    )
    script = (
        "set -e; id=$(relation-ids db | tail -1); cd /var/lib/consumer/copy; "
        f"for each in ca cert key; do relation-get -r $id client_$each {UNIT} > $each.pem; done; "
        "cat ca.pem"
    )
    eventually(lambda: "BEGIN" in cluster.juju.exec(f"({script}) || true", unit=UNIT).stdout, 60)
    await_access(cluster, "consumer", expected=True)
    with cluster.cutting_off():
        drop(cluster, "db", departed)
    await_access(cluster, "consumer", expected=False)


def test_bucket_credentials_are_deleted(cluster):
    def has_bucket() -> bool:
        return "s3:backups" in str(cluster.keeper_remote(UNIT))

    cluster.juju.integrate("etcd:s3-credentials", "s3")
    eventually(has_bucket, 60)
    drop(cluster, "s3-credentials")
    eventually(lambda: not has_bucket(), 60)


def test_load_balancer_address_is_withdrawn(cluster):
    address = cluster.juju.status().machines["1"].dns_name

    def is_published() -> bool:
        return f"{address}:" in str(cluster.run("endpoints").results)

    cluster.juju.integrate("etcd:haproxy-route-tcp", "haproxy")
    eventually(is_published, 60, every=5)
    drop(cluster, "haproxy-route-tcp")
    assert not is_published()


def test_monitoring_agent_can_vanish(cluster):
    cluster.juju.integrate("etcd:cos-agent", "observer")
    eventually(lambda: cluster.units()[UNIT].subordinates)
    drop(cluster, "cos-agent")
    assert not cluster.failed_hooks()


def test_client_in_another_model_loses_access(cluster):
    cluster.juju.config("etcd", {"authentication": True})
    cluster.juju.integrate("new:etcd-client", "etcd:etcd-client")
    await_access(cluster, "new", expected=True)
    drop(cluster, "etcd-client")
    assert "new" not in requirers.listed(cluster, "user")
    await_access(cluster, "new", expected=False)
