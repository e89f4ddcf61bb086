"""A refresh of three units from each release, with backups, a `db` consumer and a writer."""

import json
import pathlib
import subprocess
import sys

import archives
import bucket
import pytest
import released_charms
from cluster_under_test import Cluster, eventually

CHARMS = pathlib.Path(__file__).parents[2] / "support" / "charms"
FIRST, SECOND, THIRD, FOURTH, *LATER = released_charms.RELEASED
OPTIONS = {
    # Every earlier release accepted these spellings, so they must keep working.
    FIRST: {"backup-interval": "20 S"},
    SECOND: {
        "backup-interval": "30s",
        "archive": True,
        "archive-interval": "1s",
        "archive-retention": "2h",
    },
}
OPTIONS |= dict.fromkeys((THIRD, FOURTH, *LATER), OPTIONS[SECOND])


@pytest.fixture(scope="module")
def consumer_charm(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    target = tmp_path_factory.mktemp("consumer") / "consumer.charm"
    command = [sys.executable, str(CHARMS / "pack.py"), str(CHARMS / "consumer"), str(target)]
    subprocess.run(command, check=True, timeout=60)
    return target


def pids(cluster: Cluster, service: str) -> dict[str, str]:
    return cluster.everywhere(f"systemctl show {service} --property=MainPID --value")


def keepers_restarted(cluster: Cluster, old: dict[str, str]) -> bool:
    """Return whether every unit runs a new keeper. The PID is 0 until systemd has restarted it."""
    return all(pid not in ("0", old[unit]) for unit, pid in pids(cluster, "etcd-keeper").items())


def consumer_counts(cluster: Cluster) -> dict[str, int]:
    """Return how many writes the consumer made, and how many of its handshakes failed."""
    text = cluster.shell("consumer/0", "cat /var/lib/consumer/counts.json || echo {}")
    return {"written": 0, "refused": 0, **json.loads(text)}


def scheduled_backups(cluster: Cluster, machine: str) -> set[str]:
    """Return the names of the manifests in the bucket."""
    found = cluster.juju.ssh(machine, f"sudo find {bucket.FOLDER} -name '2*.json' -printf '%f\\n'")
    return set(found.split())


@pytest.mark.parametrize("commit", released_charms.RELEASED)
def test_refresh_keeps_everything_running(
    juju_model, commit: str, etcd_charm, consumer_charm, tmp_path
):
    with juju_model() as juju:
        machine, address = bucket.serve(juju)
        old_charm = released_charms.pack(commit, etcd_charm)
        juju.deploy(old_charm, "etcd", num_units=3, config=OPTIONS[commit])
        juju.deploy(consumer_charm, "consumer", to=machine)
        juju.integrate("consumer:db", "etcd:db")
        bucket.use(juju, address)
        cluster = Cluster(juju).wait_healthy(3)
        eventually(lambda: consumer_counts(cluster)["written"] > 20, timeout=180)
        old_backup = cluster.run("create-backup").results["backup"]["id"]
        if commit != FIRST:
            eventually(lambda: archives.writers(cluster), timeout=180)
        cluster.put("/shop/apples", "12")
        members, keepers = pids(cluster, "etcd"), pids(cluster, "etcd-keeper")
        old_revision = cluster.status(cluster.leader())["header"]["revision"]
        before = consumer_counts(cluster)

        with cluster.writing(tmp_path, rate=10) as load:
            released_charms.refresh(cluster, etcd_charm)
            if commit == FOURTH:  # Its etcd is bundled, so the refresh brings a later patch.
                released_charms.await_bundled_etcd(cluster)
                members = pids(cluster, "etcd")
            eventually(lambda: keepers_restarted(cluster, keepers))
            keepers = pids(cluster, "etcd-keeper")
            backups = scheduled_backups(cluster, machine)
            eventually(lambda: scheduled_backups(cluster, machine) - backups, every=5)
            if commit != FIRST:
                archives.goes_on(cluster)
        released_charms.check_refreshed(cluster, load)

        assert pids(cluster, "etcd-keeper") == keepers, "a keeper has crashed"
        written = consumer_counts(cluster)["written"]
        eventually(lambda: consumer_counts(cluster)["written"] > written)
        assert consumer_counts(cluster)["refused"] == before["refused"]
        assert old_backup in str(cluster.run("verify-backup", backup_id=old_backup).results)
        if commit != FIRST:
            assert pids(cluster, "etcd") == members, "the refresh restarted etcd"
            planned = cluster.run("restore", revision=old_revision, dry_run=True).results
            assert planned["revision"] == str(old_revision)
            cluster.etcdctl(cluster.leader(), "del /shop/apples")
            cluster.run("undelete", revision=old_revision, prefix="/shop/", confirm=True)
            assert cluster.get("/shop/apples") == "12"
