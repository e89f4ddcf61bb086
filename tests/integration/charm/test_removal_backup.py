"""The last writes reach the remote, however a cluster is removed."""

import pathlib
import re
import shutil
import subprocess
import sys

import jubilant
import pytest
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]
CHARMS = pathlib.Path(__file__).parents[2] / "support" / "charms"
FOLDER = "production"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, tmp_path_factory) -> Cluster:
    """One unit whose remote comes from a relation, which Juju ends during the removal."""
    s3_charm = tmp_path_factory.mktemp("s3") / "s3.charm"
    subprocess.run([sys.executable, CHARMS / "pack.py", CHARMS / "s3", s3_charm], check=True)
    rclone = shutil.which("rclone", path=str(pathlib.Path(sys.executable).parent))
    juju.deploy(s3_charm, "s3", resources={"rclone": str(rclone)})
    # Without the archive, only a last backup can hold the last write.
    options = {"backup-interval": "24h", "archive": False, "cluster-name": FOLDER}
    juju.deploy(etcd_charm, "etcd", config=options)
    juju.integrate("etcd:s3-credentials", "s3:s3-credentials")
    made = Cluster(juju).wait_healthy(1)
    made.put("first", "write")
    made.run("create-backup")
    return made


def list_objects(cluster: Cluster) -> str:
    return cluster.shell("s3/0", "find /srv/s3/data -type f -exec sha256sum {} + | sort")


def find_backups(cluster: Cluster) -> set[str]:
    return set(re.findall(r"Z-g\d+-r\d+-\w+\.json", list_objects(cluster)))


def read_log(cluster: Cluster, pattern: str) -> list[str]:
    return [each for each in cluster.juju.debug_log().splitlines() if re.search(pattern, each)]


def await_removal(cluster: Cluster, application: str) -> None:
    eventually(lambda: application not in cluster.juju.status().apps, 300)


def test_single_unit_saves_its_last_write_after_an_agent_restart(cluster):
    unit = cluster.leader()
    machine = cluster.units()[unit].machine
    cluster.juju.ssh(unit, f"sudo systemctl restart jujud-machine-{machine}")
    cluster.put("last", "write")
    cluster.juju.remove_unit(unit)
    eventually(lambda: not cluster.units(), 300)
    assert read_log(cluster, 'ran "cluster-relation-broken"')
    assert read_log(cluster, "Stored the last backup")

    cluster.juju.config("etcd", {"archive": True})
    cluster.juju.add_unit("etcd", num_units=3)
    eventually(lambda: any(each.leader for each in cluster.units().values()), 300)
    cluster.says(cluster.leader(), "/leader restore", 400)
    cluster.run("restore", time="latest", wait=300)
    assert cluster.wait_healthy(3, timeout=420).get("last") == "write"
    assert cluster.failed_hooks() == []


def test_units_wait_for_the_store_of_a_relation_that_was_just_removed(cluster):
    cluster.run("create-backup")
    cluster.juju.remove_relation("etcd:s3-credentials", "s3:s3-credentials")
    eventually(lambda: not any(map(cluster.keeper_remote, cluster.units())))
    cluster.juju.config("s3", {"fault": "down"})
    eventually(lambda: "down" in cluster.juju.status().apps["s3"].app_status.message)
    cluster.put("last", "write of three")
    backups, units = find_backups(cluster), list(cluster.units())

    cluster.juju.remove_application("etcd")
    print(cluster.says(units[0], "Saving the last writes to"))
    print(cluster.says(units[0], "Retrying after"))
    cluster.juju.config("s3", {"fault": ""})
    await_removal(cluster, "etcd")

    for unit in units:
        assert read_log(cluster, f"{unit}.*The remote has all of this member's data")
    assert read_log(cluster, "were not saved|only in this member") == []
    assert find_backups(cluster) == backups, "the archive's tail is enough"
    assert cluster.failed_hooks() == []


def test_drill_finds_the_last_write_and_changes_nothing_at_its_removal(cluster, etcd_charm):
    # With no owner file, nothing but its own options keeps the drill from writing.
    cluster.shell("s3/0", "find /srv/s3/data -name owner.json -delete")
    cluster.shell("s3/0", "systemctl restart s3")  # The server caches its listings.
    before = list_objects(cluster)
    options = {"backup-interval": "0", "cluster-name": FOLDER}
    cluster.juju.deploy(etcd_charm, "etcd", config=options)
    cluster.juju.integrate("etcd:s3-credentials", "s3:s3-credentials")
    cluster.juju.deploy(etcd_charm, "volume", storage={"data": "lxd,1,1G"})  # for the next test
    eventually(lambda: any(each.leader for each in cluster.units().values()), 300)
    eventually(lambda: re.search("restore|Healthy", cluster.says(cluster.leader(), "")), 300)
    cluster.juju.wait(jubilant.all_agents_idle)
    cluster.run("restore", time="latest", wait=300)
    assert cluster.wait_healthy(1).get("last") == "write of three"
    cluster.put("drill", "write")

    cluster.juju.remove_application("etcd")
    await_removal(cluster, "etcd")
    assert list_objects(cluster) == before


@pytest.mark.minijuju  # Juju 3.6 itself hangs after the hooks.
def test_destroyed_model_fails_no_hook_of_a_unit_with_a_volume(cluster):
    juju = cluster.juju
    juju.wait(lambda status: status.apps["volume"].is_active)
    # Without --force, a failing hook would keep the model.
    words = ("--no-prompt", "--destroy-storage", "--timeout", "180s")
    juju.cli("destroy-model", juju.model, *words, include_model=False)
    juju.cli("add-model", "--no-switch", juju.model, include_model=False)  # for the teardown
