"""The guide's move from Ubuntu 24.04 to 26.04 keeps the data and the clients' certificates."""

import bucket
from cluster_under_test import Cluster, eventually
from reader import Shell, follow

from etcd.client.api import Client
from tls.pem_files import TLSFiles

GUIDE = "how-to/change-base.md"


def test_guide_moves_the_cluster(juju, etcd_charm, next_charm, use_next_image, tmp_path):
    _, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", config={"archive": True})
    bucket.use(juju, address)
    old, new = Cluster(juju).wait_healthy(1), Cluster(juju, "etcd-b")
    ca = next(old.credentials(tmp_path).rglob("ca.crt"))
    tls = TLSFiles(ca, ca.with_name("client.crt"), ca.with_name("client.key"))
    eventually(lambda: "recoverable" in old.run("list-backups").results, 240, every=10)
    shell = Shell(juju, tmp_path, etcd_charm)
    (tmp_path / "etcd_ubuntu@26.04-amd64.charm").symlink_to(next_charm)

    use_next_image()
    follow(GUIDE, shell, old, "1. Deploy the new application")
    follow(GUIDE, shell, old, "2. Wait until it has the data")
    with Client(old.endpoints(), tls, timeout=20) as client:
        last = client.put("last", "write")
    follow(GUIDE, shell, old, "3. Stop the clients and preview")
    eventually(lambda: int(new.run("promote").results["revision"]) >= last, every=10)
    follow(GUIDE, shell, old, "4. Promote")

    with Client(new.wait_healthy(3).endpoints(), tls, timeout=20) as client:
        assert [each.value for each in client.get_prefix("last")] == [b"write"]
    old.says("etcd/0", "Stopped etcd")
    assert "24.04" in old.shell("etcd/0", "cat /etc/os-release")
    assert "26.04" in new.shell(new.leader(), "cat /etc/os-release")
    assert old.failed_hooks() == new.failed_hooks() == []
