"""Metrics and alert rules through a cos-agent subordinate, and compaction and defragmentation."""

import base64
import json
import lzma
import pathlib
import re

import pytest
from cluster_under_test import Cluster, eventually

UNITS = 3
OBSERVER = pathlib.Path(__file__).parents[2] / "support" / "charms" / "observer"
NOT_EXPORTED = {
    "etcd_charm_data_check_problem",
    "etcd_charm_deadline_days",
    "etcd_charm_last_crash_timestamp_seconds",
    "etcd_standby_export_outdated",
    "etcd_standby_interval_seconds",
    "etcd_standby_lag_seconds",
    "etcd_standby_problem",
}
"""The alerts' metrics that need an overdue check, an announced expiry, a crash or a standby."""
KEEP_DOWN = "/run/systemd/system/etcd.service.d/keep-down.conf"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm) -> Cluster:
    """Three units of etcd, each with an observer subordinate."""
    juju.deploy(etcd_charm, "etcd", num_units=UNITS)
    juju.deploy(pack_charm(OBSERVER), "observer")
    juju.integrate("etcd:cos-agent", "observer")
    return Cluster(juju).wait_healthy(UNITS)


def observer_config(cluster: Cluster, unit: str) -> dict:
    return json.loads(cluster.shell(unit, "cat /var/lib/observer.json"))


def scrape(cluster: Cluster, unit: str) -> dict[str, float]:
    text = cluster.shell(unit, "observer-scrape")
    lines = (line.rpartition(" ") for line in text.splitlines() if line[:1] not in ("#", ""))
    return {name: float(value) for name, _, value in lines}


def test_agent_scrapes_cluster_metrics(cluster: Cluster):
    for unit in cluster.units():

        def counted(unit: str = unit) -> bool:
            found = scrape(cluster, unit)
            return found["etcd_charm_units"] == found.get("etcd_charm_members") == UNITS

        eventually(counted)
        found = scrape(cluster, unit)
        assert found["etcd_charm_member_up"] == found["etcd_server_has_leader"] == 1
        assert found['etcd_charm_certificate_days{certificate="server"}'] > 14
        assert found["etcd_backup_interval_seconds"] == 0


def test_alert_rules_use_only_exported_metrics(cluster: Cluster):
    unit = cluster.leader()
    there = {name.partition("{")[0] for name in scrape(cluster, unit)}
    config = observer_config(cluster, unit)
    groups = config["metrics_alert_rules"]["groups"]
    named = {
        name
        for group in groups
        for rule in group["rules"]
        for name in re.findall(r"\betcd_\w+", rule["expr"].replace('"etcd"', ""))
    }
    later = (
        "etcd_backup_",
        "etcd_archive_",
    )  # These metrics exist only with a backup or an archive.
    assert {name for name in named if not name.startswith(later)} - there == NOT_EXPORTED
    dashboard = json.loads(lzma.decompress(base64.b64decode(config["dashboards"][0])))
    assert dashboard["panels"]


def test_metrics_are_served_only_on_loopback_with_tls(
    cluster: Cluster,
):
    unit = cluster.leader()
    for url in (f"https://{cluster.address(unit)}:2381", "http://127.0.0.1:2381"):
        ask = (
            f'python3 -c \'import ssl, urllib.request as u; u.urlopen("{url}/metrics", timeout=5, '
            "context=ssl._create_unverified_context())' && echo answered || echo refused"
        )
        assert cluster.shell(unit, ask).split()[-1] == "refused", url


def test_compact_and_defrag_reclaim_space(
    cluster: Cluster,
):
    unit = cluster.leader()
    cluster.shell(unit, "head -c 500000 /dev/urandom | base64 -w0 > /root/filler")
    for _ in range(12):
        cluster.etcdctl(unit, "put filler < /root/filler")
    before = scrape(cluster, unit)["etcd_mvcc_db_total_size_in_bytes"]
    newest = cluster.statuses()[0]["Status"]["header"]["revision"]
    assert str(newest) in cluster.refusal("compact", revision=newest + 100)
    assert int(cluster.run("compact").results["compacted"]) >= newest
    task = cluster.run("defrag", format="json")
    done = json.loads(task.results["members"])
    assert {each["member"] for each in done} == {
        name.replace("/", "-") for name in cluster.units()
    }
    assert all(each["reclaimed"] > 0 for each in done), done
    assert scrape(cluster, unit)["etcd_mvcc_db_total_size_in_bytes"] < before
    assert "already compacted" in cluster.refusal("compact", revision=2)
    cluster.agree(UNITS)


def test_etcd_admin_compacts_and_defragments(
    cluster: Cluster,
):
    unit = cluster.leader()
    cluster.put("a", "1")
    answer = json.loads(cluster.shell(unit, "etcd-admin compact -o json"))
    assert answer["compacted"] > 1
    table = cluster.shell(unit, "etcd-admin defrag etcd-1 2>/dev/null")
    assert "RECLAIMED" in table
    assert "etcd-1" in table
    refused = cluster.shell(unit, "etcd-admin compact 2 2>&1 || true")
    assert "already compacted" in refused
    assert json.loads(cluster.shell(unit, "etcd-admin alarm list -o json")) == []


def test_defrag_rejected_with_member_down(
    cluster: Cluster,
):
    units = sorted(cluster.units())
    # The charm would start a member that was only stopped, as soon as its peers noticed.
    cluster.shell(
        units[2],
        f"mkdir -p $(dirname {KEEP_DOWN}) && "
        f"printf '[Unit]\\nConditionPathExists=/nonexistent\\n' > {KEEP_DOWN} && "
        "systemctl daemon-reload && systemctl stop etcd",
    )
    try:
        message = cluster.refusal("defrag", units[0])
        assert "Nothing was defragmented" in message
        assert "\n" not in message
        assert scrape(cluster, units[2])["etcd_charm_member_up"] == 0
    finally:
        cluster.shell(units[2], f"rm {KEEP_DOWN}; systemctl daemon-reload; systemctl start etcd")
    cluster.wait_healthy(UNITS)


def test_agent_scrapes_new_metrics_port_after_change(
    cluster: Cluster,
):
    unit = cluster.leader()
    cluster.juju.config("etcd", {"metrics-port": 9381})
    eventually(
        lambda: (
            "127.0.0.1:9381" in json.dumps(observer_config(cluster, unit)["metrics_scrape_jobs"])
        )
    )
    eventually(
        lambda: "answers" in cluster.shell(unit, "observer-scrape && echo answers", ok=False)
    )
