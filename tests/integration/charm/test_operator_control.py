"""The guides for pausing, tuning, monitoring and replacing work as they are written."""

import contextlib
import pathlib
import shutil
import subprocess
import sys

import jubilant
import pytest
from cluster_under_test import Cluster, eventually, run_on_host
from reader import Shell, follow

from support import monitoring

ROOT = pathlib.Path(__file__).parents[3]
STARTED = "systemctl show etcd --property=InvocationID"
pytestmark = pytest.mark.minijuju


@pytest.fixture(scope="module")
def cluster(juju: jubilant.Juju, etcd_charm: pathlib.Path) -> Cluster:
    juju.deploy(etcd_charm, "etcd", storage={"data": "lxd,1G"})
    juju.add_unit("etcd", num_units=2)
    found = Cluster(juju).wait_healthy(3)
    found.put("kept", "yes")
    return found


@pytest.fixture
def shell(cluster: Cluster, etcd_charm: pathlib.Path, tmp_path: pathlib.Path) -> Shell:
    return Shell(cluster.juju, tmp_path, etcd_charm)


def test_pause_leaves_a_stopped_member_alone(cluster: Cluster, shell: Shell):
    follow("how-to/maintain.md", shell, cluster, "Pause the automation")
    cluster.wait_healthy(3)
    assert "Paused" not in cluster.says("etcd/1", "Healthy")


def test_settings_wait_for_the_end_of_a_pause(cluster: Cluster, shell: Shell):
    before = cluster.everywhere(STARTED)
    cluster.juju.config("etcd", {"paused": True, "extra-settings": "--max-walls=10"})
    cluster.says("etcd/0", "has no setting max-walls")
    follow("how-to/maintain.md", shell, cluster, "Change another etcd setting")
    for unit in before:
        cluster.says(unit, "Paused, would restart")
    assert cluster.run("health").results["paused"] == "true"
    assert "paused" in cluster.refusal("rotate-ca", domain="peer", confirm=True)
    assert cluster.everywhere(STARTED) == before

    cluster.juju.config("etcd", {"paused": False})
    applied = "journalctl -u etcd | grep -c '\"max-wals\":10' || true"
    eventually(lambda: set(cluster.everywhere(applied).values()) == {"1"}, 300, every=10)
    cluster.wait_healthy(3)
    checks = cluster.run("pre-upgrade-check").results["gates"]
    assert "extra-settings" in checks


def test_check_machine_measures_disk_and_peers(cluster: Cluster, shell: Shell):
    follow("how-to/monitor.md", shell, cluster, "Check a machine")
    found = cluster.run("check-machine", "etcd/1", duration="1s").results
    assert int(found["fsync"]["count"]) > 0 and " on /" in found["disk"]
    assert {name: float(ms) > 0 for name, ms in found["round-trip-ms"].items()} == {
        "etcd-0": True,
        "etcd-2": True,
    }
    assert "from 1s to 30s" in cluster.refusal("check-machine", duration="1h")


@pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")
def test_status_names_a_slow_disk(cluster: Cluster):
    """strace delays every sync of the real etcd, which then shows in its metrics."""
    unit = next(unit for unit in cluster.units() if unit != cluster.raft_leader())
    namespace = cluster.shell(unit, "readlink /proc/1/ns/pid").strip()
    pids = run_on_host("pgrep", "-x", "etcd").stdout.split()
    (pid,) = [p for p in pids if str(pathlib.Path(f"/proc/{p}/ns/pid").readlink()) == namespace]
    delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=150000"]
    with running("strace", "-f", "-qq", "-o", "/dev/null", *delay, "-p", pid):

        def named() -> bool:
            cluster.shell(unit, f". /etc/etcd/etcdctl.env; {'etcdctl put a b; ' * 8}")
            return "slow disk " in cluster.units()[unit].workload_status.message

        eventually(named, every=5)
    assert " on /" in cluster.says(unit, f"`juju run {unit} check-machine`")
    cluster.shell(unit, "systemctl restart etcd")  # This resets etcd's metrics.
    eventually(lambda: "slow disk" not in cluster.units()[unit].workload_status.message, every=5)


@contextlib.contextmanager
def running(*argv: object, **options):
    process = subprocess.Popen(list(map(str, argv)), **options)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(30)


def test_outside_prometheus_loads_the_files(cluster: Cluster, shell: Shell):
    for section in ("Use a Prometheus outside Juju", "Check by hand"):
        follow("how-to/monitor.md", shell, cluster, section)
    folder = shell.home / "etcd-prometheus"
    with monitoring.running(folder / "prometheus.yml") as server:
        serving = "etcd_charm_member_up * etcd_server_has_leader"
        wanted = dict.fromkeys(cluster.units(), 1)
        eventually(lambda: server.values(serving, "juju_unit") == wanted, every=5)
        rules = [rule for group in server.get("rules")["groups"] for rule in group["rules"]]
        assert len(rules) > 30 and all(rule["health"] != "err" for rule in rules)

    host = cluster.address("etcd/1")
    curl = ["curl", "--silent", "--fail", "--noproxy", "*", "--cacert", f"{folder}/ca.crt"]
    login = ["--cert", f"{folder}/client.crt", "--key", f"{folder}/client.key"]
    assert run_on_host(*curl, *login, f"https://{host}:2381/metrics").returncode == 0
    assert run_on_host(*curl, f"https://{host}:2381/metrics").returncode
    assert run_on_host(*curl, *login, f"https://{host}:2379/version").returncode
    assert "2381/tcp" in "".join(cluster.units()["etcd/1"].open_ports).replace(",2379", "")
    assert "metrics-only" in cluster.run("list-client-certificates").results["certificates"]
    cluster.run("revoke-client-certificate", common_name="prometheus")
    eventually(lambda: run_on_host(*curl, *login, f"https://{host}:2381/metrics").returncode)


def test_expose_guide_reaches_the_cluster(cluster: Cluster, shell: Shell):
    follow("how-to/networks.md", shell, cluster, "Expose the cluster")
    names = "openssl x509 -noout -ext subjectAltName -in /etc/etcd/tls/server/cert.pem"
    eventually(lambda: "etcd-0.etcd.example.com" in cluster.shell("etcd/0", names))


def test_volume_guide_keeps_the_data(cluster: Cluster, shell: Shell):
    follow("how-to/storage.md", shell, cluster, "Grow the data volume")
    data = "grep ^data-dir /etc/etcd/etcd.conf.yaml"
    eventually(lambda: "/var/lib/juju/storage/data/" in cluster.shell("etcd/0", data))
    assert cluster.wait_healthy(3).get("kept", "etcd/0") == "yes"


def test_watcher_replaces_a_dead_machine_after_a_pause(cluster: Cluster, tmp_path: pathlib.Path):
    cluster.juju.config("etcd", {"paused": True})
    dead = next(unit for unit in cluster.units() if unit != cluster.leader())
    cluster.kill(dead)
    commands = f"`juju remove-unit --force {dead}`, then `juju add-unit etcd`"
    cluster.says(cluster.leader(), commands)
    log = tmp_path / "watcher.log"
    script = ROOT / "contrib" / "replace_dead_units.py"
    options = [f"--model={cluster.juju.model}", "--units=3", "--after=10", "--interval=10"]
    with log.open("w") as out, running(sys.executable, script, *options, stderr=out):
        eventually(lambda: "paused" in log.read_text(), 240)
        assert dead in cluster.units()
        cluster.juju.config("etcd", {"paused": False})
        eventually(lambda: "Added a unit" in log.read_text(), 420)
        cluster.wait_healthy(3)
    assert dead not in cluster.units() and cluster.get("kept") == "yes"
    assert log.read_text().count("Removed") == log.read_text().count("Added") == 1
