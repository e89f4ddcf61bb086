"""A refresh of one unit from the oldest release. `make test` runs this file.

test_refresh.py refreshes three units from every release, with backups and clients.
"""

import pathlib

import release
import released_charms
from cluster_under_test import Cluster


def test_refresh_keeps_the_data(juju, etcd_charm: pathlib.Path):
    juju.deploy(released_charms.pack(released_charms.RELEASED[0], etcd_charm), "etcd")
    cluster = Cluster(juju).wait_healthy(1)
    cluster.put("written", "before the refresh")
    package = release.versions(cluster)
    released_charms.refresh(cluster, etcd_charm)
    released_charms.check_refreshed(cluster)
    assert cluster.get("written") == "before the refresh"
    cluster.says(cluster.leader(), "`juju run etcd/leader upgrade`")
    assert release.versions(cluster) == package

    for form in (int, str):  # The classic charm took the revision as text.
        cluster.put("written", "after the refresh")
        revision = cluster.status(cluster.leader())["header"]["revision"]
        compacted = cluster.run("compact", revision=form(revision))
        assert f"compacted revision {revision}" in compacted.results["output"]
    juju.config("etcd", {"channel": "3.1/stable"})
    assert "3.1/stable" in cluster.run("health").results["channel-advice"]

    unit = cluster.leader()
    cluster.shell(unit, "systemctl restart etcd etcd-keeper")  # This uses the new unit files.
    assert cluster.get("written") == "after the refresh"
    assert "ready to serve" in cluster.shell(unit, "journalctl --identifier=etcd")
    assert "=etcd-keeper" in cluster.shell(unit, "systemctl show etcd-keeper -p SyslogIdentifier")
