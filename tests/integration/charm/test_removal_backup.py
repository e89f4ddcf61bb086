"""The last backup holds every write, whether one unit is removed or a whole application."""

from __future__ import annotations

import pathlib
import re
import shutil
import subprocess
import sys

import pytest
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]
CHARMS = pathlib.Path(__file__).parents[2] / "support" / "charms"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, tmp_path_factory) -> Cluster:
    """One unit whose remote comes from a relation, which Juju ends during the removal."""
    s3_charm = tmp_path_factory.mktemp("s3") / "s3.charm"
    subprocess.run([sys.executable, CHARMS / "pack.py", CHARMS / "s3", s3_charm], check=True)
    rclone = shutil.which("rclone", path=str(pathlib.Path(sys.executable).parent))
    juju.deploy(s3_charm, "s3", resources={"rclone": str(rclone)})
    # Without the archive, only the last backup can hold the last write.
    juju.deploy(etcd_charm, "etcd", config={"backup-interval": "24h", "archive": False})
    juju.integrate("etcd:s3-credentials", "s3:s3-credentials")
    made = Cluster(juju).wait_healthy(1)
    eventually(lambda: list_revisions(made), every=3)
    return made


def list_revisions(cluster: Cluster) -> list[int]:
    names = cluster.shell("s3/0", "find /srv/s3/data -name '*.json' || true")
    return [int(each) for each in re.findall(r"Z-g\d+-r(\d+)-", names)]


def print_log(cluster: Cluster) -> None:
    lines = cluster.juju.debug_log().splitlines()
    print(*(each for each in lines if re.search("(?i)backup|Stopping|Removed", each)), sep="\n")


def test_last_unit_backs_up_its_last_write(cluster):
    cluster.put("last", "write")
    cluster.juju.remove_unit(cluster.leader())
    eventually(lambda: not cluster.units(), 300)
    print_log(cluster)

    cluster.juju.add_unit("etcd")
    (unit,) = cluster.units()
    cluster.says(unit, "/leader restore", 400)
    cluster.run("restore", time="latest", wait=300)
    assert cluster.wait_healthy(1).get("last") == "write"
    assert cluster.failed_hooks() == []


def test_units_that_leave_together_keep_quorum_for_the_backup(cluster):
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(3, timeout=420).put("last", "write of three")
    revision = cluster.status(cluster.leader())["header"]["revision"]
    assert max(list_revisions(cluster)) < revision

    cluster.juju.remove_application("etcd")
    eventually(lambda: "etcd" not in cluster.juju.status().apps, 300)
    print_log(cluster)
    assert max(list_revisions(cluster)) >= revision
    assert cluster.failed_hooks() == []
