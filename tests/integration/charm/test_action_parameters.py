"""Parameters reach the packed charm and etcd-admin as actions.yaml declares them."""

import json

import pytest
from cluster_under_test import Cluster


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One healthy unit."""
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1, timeout=600)


def test_actions_reject_empty_values(cluster: Cluster):
    assert "the backup-id is empty" in cluster.refusal("restore", **{"backup-id": ""})
    assert "the time is empty" in cluster.refusal("preview", time=" ")


def test_actions_accept_choices_in_any_case(cluster: Cluster):
    assert len(json.loads(cluster.run("member-list", format="JSON").results["members"])) == 1
    issued = cluster.run("generate-client-certificates", **{"key-type": "EC"})
    assert issued.results["access"] == "admin"


def test_snapshots_from_etcd_admin_and_action_can_be_restored(cluster: Cluster):
    unit = cluster.leader()
    saved = cluster.run("snapshot").results["snapshot"]["path"]
    cluster.shell(unit, "etcd-admin snapshot save /root/named.db")
    for path in (saved, "/root/named.db"):
        assert path in cluster.shell(unit, f"etcd-admin restore '' --path {path} --dry-run")
    refused = cluster.shell(unit, "etcd-admin restore '' 2>&1; echo code $?")
    assert "the backup-id is empty" in refused and "code 1" in refused


def test_report_has_the_cluster_sections(cluster: Cluster):
    assert "cluster/" not in cluster.run("report").results.get("missing", "")
