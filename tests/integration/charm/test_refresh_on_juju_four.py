"""Juju 4.0 rejects a refresh that adds endpoints, and accepts the charm packed without them."""

import subprocess
import sys

import jubilant
import pytest
import released_charms
from cluster_under_test import Cluster, eventually

from minijuju.testing import entering


@pytest.mark.minijuju
def test_juju_4_accepts_refresh_only_without_new_endpoints(etcd_charm, tmp_path):
    full = tmp_path / etcd_charm.name
    full.symlink_to(etcd_charm)
    script = [sys.executable, released_charms.ROOT / "scripts" / "pack.py"]
    reduced = subprocess.check_output([*script, "--without-new-endpoints", full], text=True)
    with jubilant.temp_model(config={"agent-version": "4.0"}) as juju:
        juju.wait_timeout = 300
        entering.admit(juju, True)
        juju.deploy(released_charms.pack("efea249", etcd_charm), "etcd")
        cluster = Cluster(juju).wait_healthy(1)
        cluster.put("written", "before the refresh")
        with pytest.raises(jubilant.CLIError, match="one or more of the provided endpoints"):
            juju.refresh("etcd", path=etcd_charm)

        released_charms.refresh(cluster, tmp_path / reduced.strip())
        assert cluster.get("written") == "before the refresh"

        # A load balancer that Juju does not manage needs no endpoint.
        juju.config("etcd", {"client-address": "etcd.example.com"})
        stable = "https://etcd.example.com:2379"
        eventually(lambda: cluster.run("endpoints").results["endpoints"].strip() == stable)
        released_charms.check_refreshed(cluster)
