"""`usage`, `report`, progress, zones and lease checkpoints, on a cluster that grows."""

import json
import re
import shlex
import tarfile

import pytest
from cluster_under_test import ETCDCTL, Cluster

UNIT = "etcd/0"
FIGURES = r"\d+ of \d+ MiB \(\d+%\), about \w+ left"
RCLONE_CONFIG = """\
[disk]
type = local
[unused]
type = s3
access_key_id = planted-access-key
secret_access_key = planted-secret-key
"""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit with 24 MB of keys, a debug log, and a slow remote with credentials."""
    options = {"log-level": "debug", "backup-interval": "1d"}
    juju.deploy(etcd_charm, "etcd", to="zone=a", config=options)
    made = Cluster(juju).wait_healthy(1)
    secret = juju.add_secret("rclone", {"rclone-conf": RCLONE_CONFIG})
    juju.grant_secret(secret, "etcd")
    remote = {"backup-remote": "disk:/srv/backups", "backup-bandwidth": 2500}
    juju.config("etcd", {"rclone-config": str(secret), **remote})
    made.put("/planted/small/key", "planted-value")
    put = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 put /planted/large/$n"
    made.shell(UNIT, f"for n in $(seq 24); do head -c 1000000 /dev/urandom | {put}; done")
    return made.wait_healthy(1)


def status_log(cluster: Cluster, unit: str) -> str:
    return cluster.juju.cli("show-status-log", unit, "--type", "workload", "-n", "200")


def fetch_report(cluster: Cluster, action: str, folder) -> tuple[dict, dict[str, str]]:
    results = cluster.run(action, UNIT).results
    cluster.juju.scp(shlex.split(results["command"])[2], str(folder / "report.tar.gz"))
    with tarfile.open(folder / "report.tar.gz") as tarball:
        return results, {
            entry.name.partition("/")[2]: tarball.extractfile(entry).read().decode()
            for entry in tarball
        }


def test_usage_names_the_largest_prefix(cluster: Cluster):
    results = cluster.run("usage", sample=1).results
    assert "/planted/large/" in results["usage"].splitlines()[3]
    admin = json.loads(cluster.shell(UNIT, "etcd-admin usage /planted/ --sample 0 -o json"))
    assert [each["keys"] for each in admin["prefixes"]] == [24, 1]
    assert admin["quota"] == int(results["quota"]) == 8 << 30


def test_new_cluster_has_lease_checkpoints(cluster: Cluster):
    config = cluster.shell(UNIT, "cat /etc/etcd/etcd.conf.yaml")
    assert "enable-lease-checkpoint: true" in config or "LeaseCheckpoint=true" in config


def test_action_reports_progress(cluster: Cluster):
    cluster.run("create-backup", wait=300)
    log = "\n".join(cluster.run("verify-backup", wait=300).log)
    assert re.search(f"Downloading the backup: {FIGURES}", log)
    assert "Downloading the backup" in status_log(cluster, UNIT)
    assert cluster.units()[UNIT].workload_status.message.startswith("Healthy")


def test_report_contains_no_etcd_key_or_secret(cluster: Cluster, tmp_path):
    assert "/planted/" in cluster.shell(
        UNIT, "journalctl -u etcd | grep -m1 -o /planted/small/key"
    )
    private = cluster.shell(UNIT, "sed -sn 2p /etc/etcd/tls/*/key.pem").split()
    signing = re.findall(
        '"value": "([0-9a-f]{64})"', cluster.shell(UNIT, "cat /etc/etcd/keeper-secrets.json")
    )
    assert private and signing
    results, files = fetch_report(cluster, "report", tmp_path)
    for name, text in files.items():
        assert not [each for each in ("planted", *private, *signing) if each in text], name
    assert "missing" not in results, files["README.txt"]
    assert "Healthy" in files["juju/status.json"]
    assert "cluster is healthy" in files["cluster/health.txt"]
    assert "became leader" in files["logs/etcd.log"]
    assert "Starting etcd" in files["logs/charm.log"] and "Bootstrap(" in files["logs/steps.log"]
    assert "etcd_server_has_leader" in files["metrics.txt"]


def test_restore_shows_progress_bar_on_terminal(cluster: Cluster):
    command = ["etcd-admin", "restore", "--time", "latest", "--yes", "--wait"]
    spawn = f"import pty, sys; sys.exit(bool(pty.spawn({command})))"
    screen = cluster.shell(UNIT, f"python3 -c {shlex.quote(spawn)}")
    assert re.search(rf"\[#*\.*\] Downloading the backup: {FIGURES}", screen)
    assert "Restored the data of revision" in screen
    assert re.search("maintenance +Downloading the backup", status_log(cluster, UNIT))
    cluster.wait_healthy(1)


def test_joining_unit_reports_progress(cluster: Cluster):
    # The remote is a folder on the first machine. A unit without it would be blocked.
    cluster.juju.config("etcd", reset=["backup-remote", "rclone-config"])
    device = "$(ip -o address show scope global | awk '{print $2; exit}')"
    cluster.shell(UNIT, f"tc qdisc add dev {device} root tbf rate 8mbit burst 64kb latency 1s")
    try:
        cluster.juju.add_unit("etcd", to="zone=b")
        cluster.wait_healthy(2)
    finally:
        cluster.shell(UNIT, f"tc qdisc del dev {device} root")
    log = status_log(cluster, "etcd/1")
    assert re.search(f"Catching up as a learner: {FIGURES}", log)


def test_member_list_shows_zones_and_warns_about_quorum_risk(cluster: Cluster):
    assert "zone a or b" in cluster.says(UNIT, "and cost quorum")
    results = cluster.run("member-list", format="json").results
    assert [each["zone"] for each in json.loads(results["members"])] == ["a", "b"]
    table = cluster.shell(UNIT, "etcd-admin member list")
    assert "Zones:" in table and " ".join(results["warning"].split()) in table


def test_debug_and_usage_work_while_etcd_is_stopped(cluster: Cluster, tmp_path):
    cluster.shell(UNIT, "pid=$(systemctl show -P MainPID etcd); kill -STOP $pid")
    try:
        assert int(cluster.run("usage", UNIT, sample=0).results["keys"]) >= 25
        _, files = fetch_report(cluster, "debug", tmp_path)
    finally:
        cluster.shell(UNIT, "systemctl kill --signal=CONT etcd")
    assert "unhealthy" in files["cluster/health.txt"] and "became leader" in files["logs/etcd.log"]
