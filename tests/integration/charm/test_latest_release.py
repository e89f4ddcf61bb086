"""The bundled etcd 3.7 runs only on request or for its own data, and never needs a resource.

The tests continue each other, in order.
"""

import json

import bucket
import kubernetes_load
import pytest
import release
import releases as builds
import requirers
import standbys
from cluster_under_test import Cluster, eventually
from etcd_versions import BUNDLED
from unit_messages import messages

from support import control_plane
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

LATEST = builds.pinned(builds.BUNDLED[-1])
FOLDER = {"cluster-name": "production"}
INSTALLED = "/usr/local/lib/etcd/etcd --version"


@pytest.fixture(scope="module")
def store(juju) -> str:
    control_plane.install()
    return bucket.serve(juju)[1]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm, store) -> Cluster:
    """Three units with backups, and a stand-in for the `k8s` charm."""
    juju.deploy(etcd_charm, "etcd", num_units=3, config={"upgrade-policy": "minor", **FOLDER})
    idle = {"src/write.py": "import signal\nsignal.pause()"}
    juju.deploy(pack_charm(requirers.CHARMS / "consumer", files=idle), "k8s", to="0")
    juju.integrate("etcd:db", "k8s")
    bucket.use(juju, store)
    return Cluster(juju).wait_healthy(3)


@pytest.fixture(scope="module")
def standby(cluster, etcd_charm, store) -> Cluster:
    return standbys.deploy(cluster, etcd_charm, store, {"backup-interval": "off"}, units=1)


def read_as_k8s(cluster: Cluster, folder) -> tuple[list[str], TLSFiles]:
    """Return the servers and the files that Canonical Kubernetes gives to its API server.

    Its charm reads four fields from the databag of an arbitrary unit, and waits if one is empty.
    """
    shown = json.loads(cluster.juju.cli("show-unit", "k8s/0", "--format=json"))
    (relation,) = shown["k8s/0"]["relation-info"]
    names = ("connection_string", "client_ca", "client_cert", "client_key")
    bags = [unit["data"] for unit in relation["related-units"].values()]
    ((servers, *pems),) = {tuple(bag[name] for name in names) for bag in bags}
    assert len(bags) == 3 and all(pems)
    paths = [folder / name for name in names[1:]]
    for path, pem in zip(paths, pems, strict=True):
        path.write_text(pem)
    return servers.split(","), TLSFiles(*paths)


def await_version(cluster: Cluster, version: str, count: int) -> None:
    """Wait until all units run a version, and have nothing to say about other releases."""
    eventually(lambda: release.versions(cluster) == {version}, 300, every=5)
    cluster.wait_healthy(count)
    assert not any("etcd 3." in message for message in messages(cluster))


def test_kubernetes_keeps_working_through_the_upgrade(cluster, standby, tmp_path):
    await_version(cluster, BUNDLED, 3)
    assert BUNDLED in standby.shell("standby/0", INSTALLED)
    assert cluster.run("upgrade").results["route"] == f"{BUNDLED}, {LATEST}"
    assert f"upgrade to={LATEST}" in cluster.refusal("upgrade", confirm=True)
    assert "run" not in cluster.run("downgrade").results
    servers, tls = read_as_k8s(cluster, tmp_path)
    assert sorted(servers) == sorted(cluster.endpoints())
    with kubernetes_load.sending(servers, tls, tmp_path):
        cluster.run("upgrade", to=3.7, confirm=True)
        await_version(cluster, LATEST, 3)
    assert len(cluster.hashes()) == 1


def test_standby_follows_its_primary(cluster, standby):
    cluster.put("written", "by 3.7")
    cluster.run("create-backup")
    eventually(lambda: LATEST in standby.shell("standby/0", INSTALLED), 120, every=5)
    standby.run("promote", rehearsal=True, confirm=True, wait=300)
    await_version(standby, LATEST, 1)
    assert standby.get("written") == "by 3.7"
    cluster.juju.remove_application("standby", force=True)


def test_new_application_restores_the_data_and_its_volume_starts_another(cluster, etcd_charm):
    juju = cluster.juju
    secret = str(juju.config("etcd")["rclone-config"])
    config = {"rclone-config": secret, "backup-remote": "vault:backups", "backup-interval": "off"}
    juju.deploy(etcd_charm, "copy", config=config | FOLDER, storage={"data": "lxd,1G"})
    juju.grant_secret(secret, "copy")
    copy = Cluster(juju, "copy")
    eventually(copy.units)
    copy.says("copy/0", "To preview a restore")
    copy.run("restore", time="latest", dry_run=True)
    assert BUNDLED in copy.shell("copy/0", INSTALLED)
    copy.run("restore", time="latest", wait=300)
    await_version(copy, LATEST, 1)
    assert copy.get("written") == "by 3.7"

    juju.remove_application("copy")
    eventually(lambda: "copy" not in juju.status().apps, 300)
    (volume,) = json.loads(juju.cli("storage", "--format=json"))["storage"]
    juju.deploy(etcd_charm, "heir", attach_storage=volume)
    heir = Cluster(juju, "heir").wait_healthy(1)
    juju.add_unit("heir")
    heir.wait_healthy(2)
    await_version(heir, LATEST, 2)
    assert heir.get("written", "heir/1") == "by 3.7"
    juju.remove_application("heir", force=True)


def test_downgrade_returns_to_the_default(cluster):
    assert cluster.run("downgrade").results["route"] == f"{LATEST}, {BUNDLED}"
    cluster.run("downgrade", confirm=True)
    await_version(cluster, BUNDLED, 3)
    assert cluster.get("written") == "by 3.7"
    assert cluster.failed_hooks() == []
