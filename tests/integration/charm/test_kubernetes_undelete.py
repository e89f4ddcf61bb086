"""Undeleting a Kubernetes namespace, with a real control plane in front of the charm."""

import json
import shlex

import bucket
import pytest
from cluster_under_test import Cluster, eventually

from support import control_plane
from support.sample_namespace import SampleNamespace
from tls.pem_files import TLSFiles

pytestmark = pytest.mark.slow

SETTLE = 120.0  # seconds for which the objects must stay


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit that archives its changes."""
    control_plane.install()
    address = bucket.serve(juju)[1]
    juju.deploy(etcd_charm, "etcd", config={"archive": True, "archive-interval": "1s"})
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(1)


def test_undeleted_namespace_keeps_its_objects(cluster: Cluster, tmp_path):
    unit = cluster.leader()
    folder = next(cluster.credentials(tmp_path, "kube-apiserver").rglob("ca.crt")).parent
    tls = TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")
    with control_plane.running(tmp_path / "kubernetes", cluster.endpoints(), tls) as plane:
        shop, blog = SampleNamespace(plane, "shop"), SampleNamespace(plane, "blog", 2)
        eventually(lambda: "recoverable" in cluster.run("list-backups").results, every=3)
        began = shop.begin_deletion()
        blog.begin_deletion()
        shop.await_deletion()
        blog.await_deletion()

        # The action reads the cluster's own history. Its preview names the next command.
        preview = cluster.run("undelete", namespace="shop").results
        assert preview["revision"] == str(began - 1) and "warning" not in preview
        assert "transient: /registry/leases/shop/leader" in preview["skipped"]
        assert not plane.exists("/api/v1/namespaces/shop")
        cluster.juju.cli(*shlex.split(preview["run"])[1:])

        # After a compaction, etcd-admin needs the archive.
        cluster.run("compact")
        output = cluster.shell(unit, "etcd-admin undelete -n blog --confirm -o json 2>/dev/null")
        assert json.loads(output)["restored"] == len(blog.original)

        blog.assert_intact(0)
        shop.assert_intact(SETTLE)
        blog.assert_intact(0)
    assert cluster.failed_hooks() == []
