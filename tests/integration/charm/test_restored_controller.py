"""A Juju controller that is restored from a backup does not stop a cluster with newer data."""

import contextlib
import os
import pathlib
import signal
import sqlite3
import subprocess

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

PROCESS = "systemctl show -p MainPID etcd"
KEEPER = """sed -n '/^ "config"/,/^ }/p' /etc/etcd/keeper.json"""  # The mode in it does change.


@pytest.fixture
def home(tmp_path, monkeypatch, juju_binary):
    """The home of a separate controller, because other tests share the usual controller."""
    monkeypatch.setenv("MINIJUJU_HOME", str(tmp_path / "home"))
    yield tmp_path / "home"
    subprocess.run([juju_binary, "down"], check=True, timeout=300)


def copy_database(source: pathlib.Path, target: pathlib.Path) -> None:
    with (
        contextlib.closing(sqlite3.connect(source)) as reader,
        contextlib.closing(sqlite3.connect(target)) as writer,
    ):
        reader.backup(writer)


def restore_controller(home: pathlib.Path, backup: pathlib.Path) -> None:
    """Stop the controller, and replace its database. The next command starts it again."""
    pid = int((home / "pid").read_text())
    os.kill(pid, signal.SIGTERM)
    eventually(lambda: not os.path.exists(f"/proc/{pid}/exe"))
    copy_database(backup, home / "state.db")


def restore_etcd(cluster: Cluster) -> None:
    cluster.put("discarded", "yes")
    cluster.run("restore", path="/root/saved.db", wait=300)
    eventually(lambda: not cluster.get("discarded"), timeout=400, every=5)
    cluster.wait_healthy(2)


def test_cluster_serves_until_the_records_follow(home, juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", num_units=2, config={"recover-total-loss": True})
        cluster = Cluster(juju).wait_healthy(2)
        cluster.put("saved", "yes")
        for unit in cluster.units():
            cluster.etcdctl(unit, "snapshot save /root/saved.db")
        copy_database(home / "state.db", tmp_path / "controller.db")
        restore_etcd(cluster)
        cluster.put("before", "kept")
        processes, keepers = cluster.everywhere(PROCESS), cluster.everywhere(KEEPER)
        assert all("endpoints" in each for each in keepers.values())

        restore_controller(home, tmp_path / "controller.db")
        juju.config("etcd", {"recover-quorum-loss": True})
        for unit in cluster.units():
            assert "`juju run etcd/leader recover`" in cluster.says(unit, "records are older")
        cluster.put("meanwhile", "kept")
        assert cluster.everywhere(KEEPER) == keepers
        assert "leader recover" in cluster.refusal("restore", path="/root/saved.db")
        preview = cluster.run("recover").results
        assert preview["disks"] == {"etcd-0": "generation 2", "etcd-1": "generation 2"}
        assert preview["run"] == "juju run etcd/leader recover confirm=true"

        cluster.run("recover", confirm=True)
        cluster.wait_healthy(2)
        assert cluster.everywhere(PROCESS) == processes
        assert cluster.get("before") == cluster.get("meanwhile") == "kept"
        assert "rolled back" not in cluster.units()[cluster.leader()].workload_status.message

        revision = cluster.status("etcd/0")["header"]["revision"]
        restore_etcd(cluster)
        assert cluster.status("etcd/0")["header"]["revision"] > revision
        assert cluster.failed_hooks() == []
