"""What `health` promises is what a restore delivers, on three units with an S3 server."""

import json
import re
import time

import bucket
import pytest
import stored_backups
from cluster_under_test import Cluster, eventually
from protection import read_risk
from stored_backups import STORE

pytestmark = [pytest.mark.slow, pytest.mark.minijuju, pytest.mark.timeout(1200)]

FOLDER = f"{bucket.FOLDER}/promise"
KEEPER = "/var/lib/etcd-keeper"
VALUE = "a-value-that-no-other-key-has"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    config = {"archive-interval": "2s", "cluster-name": "promise"}
    juju.deploy(etcd_charm, "etcd", num_units=3, config=config)
    bucket.use(juju, address)
    made = Cluster(juju).wait_healthy(3, timeout=600)
    made.put("/kept", VALUE)
    made.run("create-backup", wait=300)
    made.run("verify-backup", wait=300)
    return made


def read(cluster: Cluster, unit: str, name: str) -> dict:
    return json.loads(cluster.shell(unit, f"cat {KEEPER}/{name}.json 2>/dev/null || echo {{}}"))


def find_archiver(cluster: Cluster) -> str:
    """Return the unit that archives, once it has checked the archive."""
    units = list(cluster.units())
    return eventually(
        lambda: next((u for u in units if read(cluster, u, "status").get("checked_at")), ""), 240
    )


def write(cluster: Cluster, key: str) -> str:
    """Write a key, and return the path in the bucket of the segment that has it."""
    cluster.put(key, "x")
    revision = stored_backups.read_revision(cluster)

    def find() -> str:
        names = stored_backups.list_segments(cluster, FOLDER)
        ranges = ((name, re.search(r"/(\d+)-(\d+)-.*\.seg$", name)) for name in names)
        return next((name for name, m in ranges if m and int(m[1]) <= revision <= int(m[2])), "")

    return f"promise/archive/{eventually(find)}"


def read_seconds(cluster: Cluster, unit: str) -> int:
    found = re.search(r"at most the last (\d+) (s|min) of writes$", read_risk(cluster, unit))
    assert found
    return int(found[1]) * (1 if found[2] == "s" else 60)


def test_lost_segment_is_reported_until_a_backup_closes_the_hole(cluster: Cluster):
    archiver = find_archiver(cluster)
    other = next(each for each in cluster.units() if each != archiver)
    lost = write(cluster, "/lost")
    written = time.monotonic()
    write(cluster, "/after")
    time.sleep(20)
    assert max(read_seconds(cluster, each) for each in (archiver, other)) < 15

    snapshots = f"{FOLDER}/snapshots"
    cluster.shell(STORE, f"mount --bind -o ro {snapshots} {snapshots}")
    try:
        bucket.delete(cluster.juju, lost)
        for unit in (other, archiver):
            at_least = time.monotonic() - written
            assert read_seconds(cluster, unit) >= at_least
        print(cluster.says(archiver, "the archive has a hole", 120))
    finally:
        cluster.shell(STORE, f"umount --lazy {snapshots}")

    print(cluster.says(archiver, "; archive segments vanished", 300))
    assert read_seconds(cluster, other) < 15


def test_health_says_that_it_cannot_check_a_hung_store(cluster: Cluster):
    cluster.shell(STORE, "systemctl kill --signal=STOP s3")
    try:
        risk = read_risk(cluster, cluster.leader())
    finally:
        cluster.shell(STORE, "systemctl kill --signal=CONT s3")
    assert "could not be checked" in risk and "at most" not in risk


def test_damaged_member_and_busy_clients_cost_a_restore_nothing(cluster: Cluster, tmp_path):
    """The backup of the damaged member misses its comparison, because of the compaction."""
    archiver = find_archiver(cluster)
    damaged = next(each for each in cluster.units() if each != archiver)
    database = "/var/lib/etcd/current/etcd/member/snap/db"
    cluster.shell(
        damaged,
        f"for at in $(grep -abo {VALUE} {database} | cut -d: -f1); do "
        f"printf X | dd of={database} bs=1 seek=$at conv=notrunc status=none; done",
    )
    wrong = cluster.run("create-backup", damaged, wait=300).results["backup"]["id"]
    cluster.put("/later", "x")
    cluster.run("compact")
    with cluster.writing(tmp_path) as load:
        assert cluster.run("restore", time="latest", dry_run=True).results["backup-id"] != wrong
        before = stored_backups.read_revision(cluster)
        results = stored_backups.restore(cluster, time="latest")
        load.stop()
    assert int(results["revision"]) >= before and results["backup-id"] != wrong
    cluster.wait_healthy(3)
    assert {cluster.get("/kept", unit) for unit in cluster.units()} == {VALUE}
    assert cluster.get("/lost") == "x"
