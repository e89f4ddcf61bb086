"""The keeper restarts its archiver only when it must, and reports a task that keeps failing."""

import pathlib

import jubilant
import pytest
from cluster_under_test import Cluster, eventually

STATUS = "/var/lib/etcd-keeper/status.json"
METRIC = 'etcd_charm_task_failing{task="stall-watchdog"}'


@pytest.fixture(scope="module")
def cluster(juju: jubilant.Juju, etcd_charm: pathlib.Path) -> Cluster:
    config = {"backup-remote": "/srv/backups", "backup-interval": "10m"}
    juju.deploy(etcd_charm, "etcd", num_units=2, config=config)
    return Cluster(juju).wait_healthy(2)


def await_keeper_status(cluster: Cluster, unit: str, text: str) -> None:
    eventually(lambda: text in cluster.shell(unit, f"cat {STATUS}", ok=False))


def test_archiver_restarts_only_for_its_own_settings(juju: jubilant.Juju, cluster: Cluster):
    def list_archivers() -> list[str]:
        found = cluster.everywhere("pgrep -f 'keeper[.]archiver' || true")
        return [f"{unit} {pid}" for unit, pids in found.items() for pid in pids.split()]

    # The first backup can keep a keeper from applying the last changes of the deployment, such as
    # a peer's endpoint. A keeper that reports this interval has applied them.
    juju.config("etcd", {"backup-interval": "12m"})
    for each in cluster.units():
        await_keeper_status(cluster, each, '"interval": 720.0')
    eventually(list_archivers, timeout=180)
    (before,) = list_archivers()
    unit = before.split()[0]
    unrelated = {"backup-interval": "11m", "archive-retention": "3d", "auto-defrag": False}
    juju.config("etcd", unrelated)
    await_keeper_status(cluster, unit, '"interval": 660.0')
    assert list_archivers() == [before]

    juju.config("etcd", {"archive-interval": "7s"})
    status = "cat /var/lib/etcd-keeper/archive.json"
    eventually(lambda: '"interval": 7.0' in cluster.shell(unit, status))
    (after,) = list_archivers()
    assert after != before


def test_status_shows_no_backup_failure_after_recovery(juju: jubilant.Juju, cluster: Cluster):
    unit = cluster.leader()
    cluster.lose_all_but(unit)
    await_keeper_status(cluster, unit, "backups are paused")
    cluster.recover()
    cluster.wait_healthy(1)
    await_keeper_status(cluster, unit, '"error": ""')
    assert "Backups" not in juju.cli("show-status-log", unit, "--type=workload", "-n", "200")


def test_failing_task_blocks_unit_until_it_works(cluster: Cluster):
    unit, report = cluster.leader(), "/run/etcd-charm/stall.json"
    scrape = "import ssl, urllib.request as r; c = ssl._create_unverified_context(); "
    scrape += 'print(r.urlopen("https://127.0.0.1:2381/metrics", context=c).read().decode())'
    cluster.shell(unit, f"mkdir {report}")  # the watchdog cannot remove its report
    cluster.says(unit, "etcd-keeper keeps failing at stall-watchdog")
    assert f"{METRIC} 1" in cluster.shell(unit, f"python3 -c '{scrape}'")
    cluster.shell(unit, f"rmdir {report}")
    cluster.wait_healthy(len(cluster.units()))
    assert f"{METRIC} 0" in cluster.shell(unit, f"python3 -c '{scrape}'")
