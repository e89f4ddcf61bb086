"""Migration from a standalone etcd 3.4, by a snapshot, its database file or its data directory."""

import os
import pathlib
import shutil
import subprocess
import time
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually
from host_etcd import binary, listening

from etcd.server import temporary

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def standalone(tmp_path_factory) -> Iterator[pathlib.Path]:
    """A folder with a snapshot, the database file and the data directory of a standalone etcd."""
    folder = tmp_path_factory.mktemp("bare")
    client, peer = temporary.free_ports(2)
    url = f"http://127.0.0.1:{client}"
    process = subprocess.Popen(
        [
            binary("etcd"),
            f"--data-dir={folder}/data",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls=http://127.0.0.1:{peer}",
            f"--initial-advertise-peer-urls=http://127.0.0.1:{peer}",
            f"--initial-cluster=default=http://127.0.0.1:{peer}",
        ],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "ETCD_UNSUPPORTED_ARCH": "arm64"},
    )

    def etcdctl(*words: str) -> None:
        env = {**os.environ, "ETCDCTL_API": "3"}
        argv = [binary("etcdctl"), f"--endpoints={url}", *words]
        subprocess.run(argv, check=True, env=env, capture_output=True, timeout=30)

    try:
        eventually(lambda: listening(client), timeout=30)
        for number in range(50):
            etcdctl("put", f"moved/{number}", "in")
            if number == 9:
                etcdctl("snapshot", "save", str(folder / "early.db"))
        etcdctl("snapshot", "save", str(folder / "snapshot.db"))
        time.sleep(1)
    finally:
        process.terminate()
        process.wait(30)
    shutil.copy(folder / "data" / "member" / "snap" / "db", folder / "db")
    # As after a crash, the last 40 writes are only in the write-ahead log.
    (folder / "data/member/snap/db").write_bytes((folder / "early.db").read_bytes()[:-32])
    subprocess.run(["tar", "-czf", "data.tgz", "data"], cwd=folder, check=True)
    yield folder


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Two units."""
    juju.deploy(etcd_charm, "etcd", num_units=2)
    return Cluster(juju).wait_healthy(2)


def check_migrated(cluster: Cluster) -> None:
    leader = cluster.leader()
    eventually(
        lambda: "in" in cluster.etcdctl(leader, "get moved/49 2>&1", ok=False).splitlines(),
        timeout=240,
    )
    cluster.wait_healthy(2)
    assert cluster.etcdctl(leader, "get --prefix --keys-only moved/").count("moved/") == 50
    assert len(cluster.hashes()) == 1


def test_standalone_snapshot_is_restored(cluster: Cluster, standalone: pathlib.Path):
    leader = cluster.leader()
    cluster.juju.scp(str(standalone / "snapshot.db"), f"{leader}:/home/ubuntu/snapshot.db")
    cluster.run("restore", leader, path="/home/ubuntu/snapshot.db")
    check_migrated(cluster)


def test_data_directory_is_restored_with_its_wal(cluster: Cluster, standalone: pathlib.Path):
    leader, path = cluster.leader(), "/home/ubuntu/data.tgz"
    cluster.etcdctl(leader, "del --prefix moved/")
    cluster.juju.scp(str(standalone / "data.tgz"), f"{leader}:{path}")
    preview = cluster.shell(leader, f"etcd-admin restore --path {path} --dry-run")
    assert "added revisions 12 to 51" in preview
    cluster.run("restore", leader, path=path)
    check_migrated(cluster)


def test_copied_database_file_needs_allow_missing_hash_parameter(
    cluster: Cluster, standalone: pathlib.Path
):
    leader = cluster.leader()
    cluster.etcdctl(leader, "del --prefix moved/")
    cluster.juju.scp(str(standalone / "db"), f"{leader}:/home/ubuntu/db")
    assert "allow-missing-hash" in cluster.refusal("restore", leader, path="/home/ubuntu/db")

    on_unit = "cd /home/ubuntu && etcd-admin restore --path"
    output = cluster.shell(leader, f"{on_unit} db 2>&1", ok=False).strip()
    assert output.startswith("etcd-admin: ") and "allow-missing-hash" in output
    assert len(output.splitlines()) == 1, output
    assert "has started" in cluster.shell(leader, f"{on_unit} db --allow-missing-hash")
    check_migrated(cluster)
