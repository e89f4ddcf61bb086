"""Migration from the classic charm's tarball, and the commands that its users type afterwards.

The tests share one application and run in order: it starts with one unit and grows to three.
"""

import hashlib
import json
import os
import pathlib
import subprocess

import pytest
from cluster_under_test import Cluster, eventually
from host_etcd import binary, listening
from restore_faults import SPOIL

from etcd.server import temporary
from support import snapshot_archives

KEYS = 50
ON_UNIT = "/home/ubuntu/etcd-snapshot.tar.gz"


@pytest.fixture(scope="module")
def tarball(tmp_path_factory) -> pathlib.Path:
    """The classic charm's snapshot of a running etcd 3.4."""
    folder = tmp_path_factory.mktemp("classic")
    port, peer_port = temporary.free_ports(2)
    url, peer_url = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
    environment = {**os.environ, "ETCDCTL_API": "3", "ETCD_UNSUPPORTED_ARCH": "arm64"}
    version = subprocess.check_output([binary("etcd"), "--version"], env=environment, text=True)
    assert "Version: 3.4." in version
    command = [
        binary("etcd"),
        f"--data-dir={folder}/data",
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}",
    ]
    etcdctl = [binary("etcdctl"), f"--endpoints={url}"]
    with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: listening(port), timeout=30)
            puts = [["put", f"moved/{number}", "in"] for number in range(KEYS)]
            # The database file lags behind by a few writes until a snapshot commits them.
            for words in (*puts, ["snapshot", "save", str(folder / "unused.db")]):
                subprocess.check_output([*etcdctl, *words], env=environment, timeout=30)
            return snapshot_archives.classic_tarball(folder / "data", folder / "snapshot.tar.gz")
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


def moved_keys(cluster: Cluster, unit: str) -> int:
    """Count the migrated keys with plain etcdctl, after sourcing the documented file."""
    command = ". /etc/etcd/etcdctl.env && etcdctl get --prefix --keys-only moved/"
    return cluster.shell(unit, command, ok=False).count("moved/")


def test_classic_tarball_is_restored_from_path(cluster: Cluster, tarball: pathlib.Path):
    unit = cluster.leader()
    cluster.juju.scp(str(tarball), f"{unit}:{ON_UNIT}")
    results = cluster.run("restore", unit, path=ON_UNIT).results
    assert results["revision"] == str(KEYS + 1) and "no integrity hash" in results["message"]
    eventually(lambda: moved_keys(cluster, unit) == KEYS, timeout=240)
    cluster.wait_healthy(1)


def test_classic_tarball_is_restored_from_resource(
    cluster: Cluster, tarball: pathlib.Path, tmp_path
):
    unit = cluster.leader()
    cluster.etcdctl(unit, "del --prefix moved/")
    differences = cluster.run("diff-backup", unit, path=ON_UNIT).results
    assert (differences["deleted"], differences["added"]) == (str(KEYS), "0")
    renamed = tmp_path / "snapshot.tar.gz.db"
    renamed.write_bytes(tarball.read_bytes())
    cluster.juju.cli("attach-resource", cluster.app, f"snapshot={renamed}")
    cluster.wait_healthy(1)
    cluster.run("restore", unit)
    eventually(lambda: moved_keys(cluster, unit) == KEYS, timeout=240)
    cluster.wait_healthy(1)


def test_restored_cluster_scales_to_three(cluster: Cluster):
    cluster.juju.add_unit(cluster.app, num_units=2)
    cluster.wait_healthy(3, timeout=420)
    assert [moved_keys(cluster, unit) for unit in cluster.units()] == [KEYS] * 3
    assert len(cluster.hashes()) == 1


@pytest.mark.parametrize(
    "target", ["/mnt/etcd-backups", "/root/it's here", "/home/ubuntu/new", "/home/ubuntu/closed/a"]
)
def test_copy_command_fetches_the_snapshot(cluster: Cluster, tmp_path, target):
    unit = cluster.leader()
    cluster.shell(unit, "mkdir -p -m 700 /home/ubuntu/closed")
    results = cluster.run("snapshot", unit, target=target, keys_version="v3").results
    environment = {**os.environ, "JUJU_MODEL": str(cluster.juju.model)}
    script = f'juju() {{ command "$0" "$@"; }}; {results["copy"]["cmd"]}'
    command = ["sh", "-c", script, cluster.juju.cli_binary]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True, timeout=120)
    (fetched,) = tmp_path.iterdir()
    assert hashlib.sha256(fetched.read_bytes()).hexdigest() == results["snapshot"]["sha256"]
    assert fetched.stat().st_mode & 0o077 == 0


def test_flyadmin_alias_runs_classic_commands(cluster: Cluster):
    unit = cluster.leader()
    assert len(json.loads(cluster.shell(unit, "flyadmin -o json member list"))) == 3
    assert "healthy" in cluster.shell(unit, "flyadmin cluster-health")
    saved = json.loads(cluster.shell(unit, "flyadmin -o json snapshot"))
    assert saved["copy"]["cmd"].startswith("juju scp ")
    cluster.shell(unit, "cd /root && flyadmin snapshot save named.db && test -s named.db")
    assert "nothing to recover" in cluster.shell(unit, "flyadmin recover", ok=False)


def test_restore_keeps_authentication_on(cluster: Cluster, tarball: pathlib.Path):
    """With three units, the leader also has to serve the unpacked database to the others."""
    unit = cluster.leader()
    cluster.juju.scp(str(tarball), f"{unit}:{ON_UNIT}")
    for command in ("user add root:secret", "role add root", "user grant-role root root"):
        cluster.etcdctl(unit, command)
    cluster.etcdctl(unit, "auth enable")
    cluster.put("later", "lost")
    results = json.loads(
        cluster.shell(unit, f"etcd-admin -o json restore --path {ON_UNIT} --wait")
    )
    assert (results["outcome"], results["authentication"]) == ("restored", "on")
    assert cluster.etcdctl(unit, "user list").split() == ["root"]
    assert cluster.get("later", unit) == "" and moved_keys(cluster, unit) == KEYS
    cluster.wait_healthy(3)
    assert len(cluster.hashes()) == 1


def test_restore_action_with_wait_fails_if_restore_is_rolled_back(cluster: Cluster):
    leader = cluster.leader()
    cluster.put("later", "kept")
    for unit in set(cluster.units()) - {leader}:
        cluster.shell(unit, SPOIL)
    printed = cluster.shell(leader, f"etcd-admin restore --path {ON_UNIT} --wait 2>&1; echo $?")
    assert printed.split()[-1] == "1" and "rolled back" in printed
    cluster.wait_healthy(3, timeout=420)
    assert cluster.get("later") == "kept"
    assert cluster.failed_hooks() == []
