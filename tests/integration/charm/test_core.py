"""The most common operations, in order, on one cluster. `make test` runs this file.

Each test here adds its time to every run of `make test`. Details and unusual cases belong in the
other files of this folder, which `make integration` runs.
"""

import hashlib
import json
import os
import pathlib

import bucket
import pytest
import releases
from cluster_under_test import Cluster, eventually, run_on_host

from cluster.model import versions

UNITS = 3
FROM_PACKAGE = os.environ.get("ETCD_SOURCE") == "package"
"""Whether to run the distribution's etcd, as `make core-package` does."""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, easyrsa_charm) -> Cluster:
    """Three units with certificates from EasyRSA, whose machine also serves an S3 bucket."""
    machine, address = bucket.serve(juju)
    juju.deploy(easyrsa_charm, "easyrsa", to=machine)
    config = {"etcd-source": "package"} if FROM_PACKAGE else None
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    juju.integrate("etcd:certificates", "easyrsa:client")
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(UNITS)


def test_health_reports_a_healthy_cluster(cluster: Cluster):
    results = cluster.run("health").results
    assert (results["healthy"], results["reason"]) == ("true", "healthy")
    assert json.loads(cluster.shell("etcd/0", "etcd-admin health -o json"))["reason"] == "healthy"
    application = cluster.juju.status().apps["etcd"]
    version, warning = releases.pinned(releases.DEFAULT), ""
    if FROM_PACKAGE:
        version = cluster.shell("etcd/0", "/usr/bin/etcd --version").split()[2]
        warning = versions.outdated_warning(version)
    assert application.version == version
    messages = {unit.workload_status.message for unit in application.units.values()}
    assert messages == {f"Healthy with {UNITS} known peers; {warning}".removesuffix("; ")}
    assert all("2379/tcp" in unit.open_ports for unit in application.units.values())


def test_client_certificate_works_on_every_member(cluster: Cluster, tmp_path: pathlib.Path):
    folder = next(cluster.credentials(tmp_path).rglob("ca.crt")).parent
    etcdctl = ["env", "ETCDCTL_API=3", "etcdctl", f"--cacert={folder}/ca.crt"]
    identity = [f"--cert={folder}/client.crt", f"--key={folder}/client.key"]
    for url in cluster.endpoints():
        put = run_on_host(*etcdctl, *identity, f"--endpoints={url}", "put", "endpoint", url)
        assert put.returncode == 0, put.stderr
    assert cluster.get("endpoint") == url
    anonymous = run_on_host(*etcdctl, f"--endpoints={url}", "--command-timeout=2s", "get", "key")
    assert anonymous.returncode != 0


def test_backup_reaches_s3_and_verifies(cluster: Cluster):
    backup = cluster.run("create-backup", wait=180).results["backup"]
    listed = json.loads(cluster.run("list-backups", format="json").results["backups"])
    assert backup["id"] in {each["id"] for each in listed}
    verified = cluster.run("verify-backup", wait=180, backup_id=backup["id"]).results["proof"]
    assert verified["hash"] == "equal to the cluster's"


def test_restore_brings_back_snapshot_data(cluster: Cluster, tmp_path: pathlib.Path):
    leader = cluster.leader()
    cluster.put("kept", "before")
    results = cluster.run("snapshot", leader).results
    copied = cluster.download(results, tmp_path).read_bytes()
    assert hashlib.sha256(copied).hexdigest() == results["snapshot"]["sha256"]
    cluster.put("kept", "after")
    cluster.put("late", "lost")
    before = cluster.status(leader)["header"]

    cluster.run("restore", leader, path=results["snapshot"]["path"])
    eventually(lambda: "before" in cluster.etcdctl(leader, "get kept", ok=False).split(), 240)
    cluster.wait_healthy(UNITS)

    assert cluster.get("late") == ""
    assert cluster.status(leader)["header"]["revision"] > before["revision"]
    assert len(cluster.hashes()) == 1
    health = cluster.run("health").results
    assert f"ago: restored revision {results['snapshot']['revision']}," in health["abstract"]
    assert "an etcd client wrote" not in health["backups"]


def test_adding_and_removing_a_unit_loses_no_write(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path, rate=5) as load:
        cluster.juju.add_unit("etcd")
        cluster.wait_healthy(UNITS + 1)
        cluster.juju.remove_unit(cluster.leader())
        cluster.wait_healthy(UNITS)
    cluster.check(UNITS, load)
    assert cluster.failed_hooks() == []
