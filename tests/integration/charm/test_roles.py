"""Only one of a primary and its standbys serves. The tests continue each other, in order."""

import bucket
import pytest
import released_charms
from cluster_under_test import Cluster, eventually

from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow


class Sites:
    """A primary and two standbys of the first release with standbys. One of them is promoted."""

    def __init__(self, juju, current):
        self.juju, old = juju, released_charms.pack("d2d8de25", current)
        self.store, self.address = bucket.serve(juju)
        juju.deploy(old, "etcd", config={"archive": True, "upgrade-policy": "none"})
        self.primary = Cluster(juju).wait_healthy(1)
        self.primary.put("kept", "yes")
        bucket.use(juju, self.address)
        eventually(lambda: juju.ssh(self.store, f"sudo find {bucket.FOLDER} -name '*.json'"))
        secret = self.primary.run("export-credentials").results["secret-id"]
        shown = juju.cli("show-secret", secret, "--reveal")
        self.export = juju.add_secret("export", {"export": shown})
        self.first, self.second = self.deploy("first", old), self.deploy("second", old)
        self.first_revision = promote(self.first)
        self.second.says("second/0", "proven at")
        self.primary.says("etcd/0", "was promoted")

    def deploy(self, name, charm):
        config = {"standby-of": str(self.export), "upgrade-policy": "none"}
        self.juju.deploy(charm, name, config=config)
        self.juju.grant_secret(self.export, name)
        bucket.use(self.juju, self.address, name)
        return Cluster(self.juju, name)

    def remove(self, cluster):
        self.juju.remove_application(cluster.app)
        eventually(lambda: not cluster.units())


def promote(standby):
    standby.says(next(iter(eventually(standby.units))), "proven at")
    results = standby.run("promote", confirm=True, force=True).results
    assert results["fenced"].startswith("yes")
    assert standby.wait_healthy(1).get("kept") == "yes"
    return int(results["first-revision"])


def role(cluster):
    return cluster.run("health").results.get("role")


@pytest.fixture(scope="module")
def sites(juju, etcd_charm):
    return Sites(juju, etcd_charm)


def test_refresh_keeps_the_roles(sites, etcd_charm):
    expected = ((sites.primary, "replaced"), (sites.second, "standby"))
    for cluster, _ in expected:
        released_charms.start_refresh(cluster, etcd_charm)
    eventually(lambda: all(role(cluster) == name for cluster, name in expected), every=5)
    assert not sites.primary.serves("etcd/0")


def test_second_standby_names_the_first(sites):
    sites.second.says("second/0", "another standby was promoted: the standby first")
    assert "the standby first" in sites.second.run("promote").results["obstacles"]
    assert "the standby first" in sites.second.refusal("promote", confirm=True)


def test_standby_keeps_its_role_without_the_option(sites):
    sites.juju.config("second", reset="standby-of")
    sites.second.says("second/0", "standby-of was reset")
    assert role(sites.second) == "standby" and not sites.second.serves("second/0")
    sites.juju.config("second", {"standby-of": str(sites.export)})


def test_only_reinstate_starts_a_replaced_primary(sites):
    primary = sites.primary
    assert "reinstate" in primary.refusal("recover", confirm=True)
    assert "reinstate" in primary.refusal("restore", backup_id="latest")
    assert "reinstate" in primary.shell("etcd/0", "etcd-admin open", ok=False)
    assert "standby first" in primary.run("reinstate").results["overrules"]
    assert "may be running" in primary.refusal("reinstate", confirm=True)
    sites.remove(sites.first)
    assert not primary.serves("etcd/0")
    primary.run("reinstate", confirm=True, force=True)
    assert primary.wait_healthy(1).get("kept") == "yes"
    eventually(lambda: "first" not in sites.second.run("promote").results["obstacles"], every=10)


def test_promotion_fences_a_primary_that_changed_its_folder(sites, tmp_path):
    sites.juju.config("etcd", {"cluster-name": "renamed"})
    ca = next(sites.second.credentials(tmp_path, "early").rglob("ca.crt"))
    moved = "now uses the folder renamed"
    eventually(lambda: moved in sites.second.run("promote").results["obstacles"], every=10)
    sites.primary.run("create-backup", wait=300)
    sites.primary.run("verify-backup", backup_id="latest", wait=300)
    assert promote(sites.second) > sites.first_revision
    sites.primary.says("etcd/0", "the standby second")
    assert not sites.primary.serves("etcd/0")
    early = TLSFiles(ca, ca.with_name("client.crt"), ca.with_name("client.key"))
    with Client(sites.second.endpoints(), early, timeout=20) as client:
        assert client.get("kept").value == b"yes"


def test_new_machine_does_not_restore_a_replaced_primary(sites):
    sites.juju.config("etcd", {"recover-total-loss": True})
    sites.primary.lose_every_machine()
    sites.primary.says("etcd/1", "the standby second")
    assert role(sites.primary) == "replaced" and not sites.primary.serves("etcd/1")


def test_recovery_first_looks_for_a_promotion(sites, etcd_charm):
    """No unit of the primary has data or a keeper when this standby is forced past the second."""
    sites.juju.config("etcd", {"paused": True})
    sites.primary.says("etcd/1", "Paused")
    third = sites.deploy("third", etcd_charm)
    third.says(next(iter(eventually(third.units))), "the standby second")
    revision = sites.second.status("second/0")["header"]["revision"]
    sites.remove(sites.second)
    sites.primary.run("reinstate", confirm=True, force=True)
    sites.primary.says("etcd/1", "would restore the newest stored data")
    assert promote(third) > revision
    sites.juju.config("etcd", {"paused": False})
    sites.primary.says("etcd/1", "the standby third")
    assert not sites.primary.serves("etcd/1")


def test_unit_of_a_replaced_primary_can_be_removed(sites):
    sites.juju.remove_unit("etcd/1")
    eventually(lambda: not sites.primary.units())
    assert sites.primary.failed_hooks() == []
