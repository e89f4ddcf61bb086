"""Point-in-time recovery: archiving under load, previewing changes, and restoring twice."""

import json
import pathlib
import time

import archives
import bucket
import pytest
from cluster_under_test import Cluster, eventually

from backup.catalog import manifest

UNITS = 3


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Three units that archive their changes every second."""
    store = bucket.serve(juju)[1]
    config = {"archive": "true", "archive-interval": "1s"}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, store)
    return Cluster(juju).wait_healthy(UNITS)


def archived(cluster: Cluster, revision: int) -> str:
    """Wait until a revision is archived, and return the range that `list-backups` reports."""

    def output() -> str:
        results = cluster.run("list-backups").results
        last = results.get("recoverable", "revision 0)").rpartition("revision ")[2]
        return results["recoverable"] if int(last.partition(")")[0]) >= revision else ""

    return eventually(output, every=2)


def revision(cluster: Cluster) -> int:
    return int(cluster.status(cluster.leader())["header"]["revision"])


def restore(cluster: Cluster, expected: str, **moment: str) -> str:
    """Restore a point in time in place, and return the action's message."""
    output = cluster.run("restore", wait=300, **moment).results["message"]
    eventually(
        lambda: expected in cluster.etcdctl(cluster.leader(), "get story/ending 2>&1", ok=False),
        timeout=300,
    )
    cluster.wait_healthy(UNITS)
    assert len(cluster.hashes()) == 1
    return output


def test_archiver_has_low_cpu_priority(
    cluster: Cluster,
):
    unit = archives.goes_on(cluster)
    if not cluster.shell(unit, "ls /proc/self/autogroup", ok=False).strip():
        pytest.skip("this kernel weighs no sessions")
    output = cluster.shell(unit, "cat /proc/$(pgrep -of '[k]eeper.archiver')/autogroup")
    assert output.split()[-1] == "10"


def test_archiver_has_longer_time_slices_than_etcd(
    cluster: Cluster,
):
    unit = archives.goes_on(cluster)
    release = tuple(map(int, cluster.shell(unit, "uname -r").split(".")[:2]))
    if release < (6, 12):
        pytest.skip("this kernel gives all threads the same slice")

    def slices(pid: str) -> list[int]:
        output = cluster.shell(unit, f"grep -h se.slice /proc/$({pid})/task/*/sched")
        return [int(line.split()[-1]) for line in output.splitlines()]

    assert min(slices("pgrep -of '[k]eeper.archiver'")) > max(slices("pgrep -ox etcd"))


def test_restore_by_time_undoes_a_delete(cluster: Cluster, tmp_path: pathlib.Path):
    cluster.put("story/ending", "first")
    archived(cluster, revision(cluster))
    first = time.time()
    time.sleep(2)  # Leave time between the two writes. The last restore targets that time.
    cluster.put("story/ending", "second")
    with cluster.writing(tmp_path):
        time.sleep(2)
        mistake = time.time()
        cluster.etcdctl(cluster.leader(), "del --prefix story/")
        deleted = revision(cluster)
        time.sleep(5)
    words = archived(cluster, deleted)
    assert words.startswith("recoverable from 20") and words.endswith("no gap")

    moment = manifest.format_time(mistake)
    found = cluster.run("preview", time=moment, count=1000, format="json").results["changes"]
    changes = {each["key"]: each for each in json.loads(found)}
    assert changes["story/ending"]["what"] == "delete"
    assert int(changes["story/ending"]["revision"]) <= deleted
    output = restore(cluster, "second", time=moment)
    assert moment in output and "later revision" in output

    # Changes after the restore are archived too, and the old timeline can still be restored.
    cluster.put("story/ending", "third")
    archived(cluster, revision(cluster))
    restore(cluster, "first", time=manifest.format_time(first + 1))
