"""An operator who types what the charm advises, or makes a slip, gets to the right result."""

import re
import shlex

import pytest
import yaml
from cluster_under_test import Cluster, eventually


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Two units, so that one must fetch a restored file, and one failure costs the quorum."""
    juju.deploy(etcd_charm, "etcd", num_units=2)
    return Cluster(juju).wait_healthy(2, timeout=600)


def paste(cluster: Cluster, command: str) -> dict:
    """Run a `juju run` command as it was printed, and return the action's results."""
    return yaml.safe_load(cluster.juju.cli(*shlex.split(command)[1:]))


def test_copied_file_is_restored_by_its_name(cluster: Cluster, tmp_path):
    cluster.put("key", "saved")
    saved, copy = cluster.run("snapshot").results["snapshot"]["path"], tmp_path / "backup.db"
    cluster.put("key", "later")
    cluster.juju.scp(f"{cluster.leader()}:{saved}", str(copy))
    copy.write_bytes(copy.read_bytes() + b"Connection closed.\r\n")
    cluster.juju.scp(str(copy), "etcd/leader:")

    refusal = cluster.refusal("restore", path="snapshot.db")
    assert "/home/ubuntu/backup.db" in refusal and saved in refusal
    preview = cluster.run("restore", path="backup.db", dry_run=True).results
    assert "20 extra bytes" in preview["message"]
    paste(cluster, preview["run"])
    eventually(lambda: "saved" in cluster.etcdctl(cluster.leader(), "get key", ok=False), 300)
    cluster.wait_healthy(2)


@pytest.mark.minijuju
def test_status_without_quorum_leads_to_the_preview_first(cluster: Cluster):
    survivor = cluster.leader()
    (lost,) = cluster.units().keys() - {survivor}
    cluster.put("kept", "yes")
    cluster.kill(lost)

    def status() -> str:
        cluster.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=survivor)
        message = cluster.units()[survivor].workload_status.message
        return message if "No quorum" in message else ""

    message = eventually(status, timeout=300, every=20)
    (command,) = re.findall(r"`(.*?)`", message)
    preview = paste(cluster, command)
    assert "remove" not in message.lower() and "remove-unit --force" in preview["message"]
    cluster.remove_dead(lost)
    paste(cluster, preview["run"])
    cluster.wait_healthy(1)
    assert cluster.get("kept") == "yes"
