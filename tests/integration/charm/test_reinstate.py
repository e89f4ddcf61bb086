"""`reinstate` waits until the promoted cluster is gone. Each test continues the one before."""

import bucket
import pytest
from cluster_under_test import Cluster, eventually

pytestmark = pytest.mark.slow

FENCE = "/var/lib/etcd/current/fenced"


class Sites:
    """A primary and a standby with one unit each, which share a bucket."""

    def __init__(self, juju, charm):
        self.juju = juju
        self.store, address = bucket.serve(juju)
        juju.deploy(charm, "etcd", config={"archive": True})
        self.primary = Cluster(juju).wait_healthy(1, 600)
        self.primary.put("kept", "yes")
        bucket.use(juju, address)
        eventually(lambda: self.find("*/snapshots/*Z-g*.json"), 240, every=5)
        secret = self.primary.run("export-credentials").results["secret-id"]
        export = juju.add_secret("export", {"export": juju.cli("show-secret", secret, "--reveal")})
        config = {"standby-of": str(export), "backup-interval": "30s", "cluster-name": "site/b"}
        juju.deploy(charm, "standby", config=config)
        juju.grant_secret(export, "standby")
        bucket.use(juju, address, "standby")
        self.standby = Cluster(juju, "standby")
        self.standby.says("standby/0", "proven at", 600)

    def find(self, pattern):
        return self.juju.ssh(self.store, f"sudo find {bucket.FOLDER} -path '{pattern}'")


@pytest.fixture(scope="module")
def sites(juju, etcd_charm):
    return Sites(juju, etcd_charm)


def test_wrong_application_is_named(sites):
    assert "etcd is not a standby" in sites.primary.refusal("promote", confirm=True)
    assert "has not been replaced" in sites.standby.refusal("reinstate", confirm=True)


def test_pasted_promotion_spares_a_running_primary(sites):
    preview = sites.standby.run("promote").results
    assert "may be running" in preview["obstacles"] and "force" not in preview["run"]


def test_reinstate_is_refused_while_the_promoted_cluster_writes(sites):
    primary, standby = sites.primary, sites.standby
    standby.run("promote", confirm=True, force=True)
    assert "already" in standby.refusal("promote", confirm=True, force=True)
    standby.wait_healthy(1).put("later", "yes")
    primary.says("etcd/0", "was promoted")
    assert "may be running" in primary.refusal("reinstate", confirm=True)
    eventually(lambda: sites.find("*/site/b/snapshots/heartbeat.json"), every=5)
    preview = primary.run("reinstate").results
    assert "wrote to the remote" in preview["obstacles"] and "force" not in preview["run"]
    assert "wrote to the remote" in primary.refusal("reinstate", confirm=True)
    assert standby.serves("standby/0") and not primary.serves("etcd/0")


def test_reinstate_needs_no_force_once_the_promoted_cluster_is_off(sites):
    primary = sites.primary
    sites.standby.kill("standby/0")
    eventually(lambda: primary.run("reinstate").results["obstacles"] == "none", 300, every=20)
    primary.run("reinstate", confirm=True)
    assert primary.wait_healthy(1).get("kept") == "yes"
    assert "already been reinstated" in primary.refusal("reinstate", confirm=True)


def test_empty_fence_is_lifted(sites):
    """A unit is in this state after `reinstate` if its disk was full during the promotion."""
    primary = sites.primary
    primary.shell("etcd/0", f"touch {FENCE} && systemctl stop etcd")
    sites.juju.config("etcd", {"backup-interval": "2h"})  # Any hook will do.
    eventually(lambda: primary.serves("etcd/0"), every=3)
    assert primary.get("kept") == "yes"
    assert primary.failed_hooks() == []
