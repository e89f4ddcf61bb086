"""Scheduled backups while the elected backup unit dies, and the pruning of 200 old backups."""

import datetime
import io
import itertools
import json
import pathlib
import re
import tarfile
import time

import bucket
import pytest
from cluster_under_test import Cluster, eventually
from load import running

from backup.catalog import manifest
from backup.catalog.manifest import Manifest
from support import memory_store

UNITS = 3
INTERVAL = 30

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def machine(juju) -> str:
    """The machine that serves the bucket."""
    return bucket.serve(juju)[0]


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, machine) -> Cluster:
    """Three units with a backup every 30 seconds."""
    # The archive would keep backups that the retention rules do not.
    config = {"backup-interval": f"{INTERVAL}s", "archive": False}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, juju.status().machines[machine].dns_name)
    return Cluster(juju).wait_healthy(UNITS)


def listed(cluster: Cluster) -> list[dict]:
    return json.loads(cluster.run("list-backups", format="json").results["backups"])


def seconds(stamp: str) -> float:
    return datetime.datetime.fromisoformat(stamp.replace("Z", "+00:00")).timestamp()


def holder(cluster: Cluster) -> str:
    """Return the elected backup unit, or "" if there is none."""
    for unit in cluster.units():
        output = cluster.shell(unit, "cat /var/lib/etcd-keeper/status.json", ok=False)
        if '"role": "holder"' in output:
            return unit
    return ""


def test_backups_continue_when_elected_backup_unit_dies(
    cluster: Cluster, machine: str, tmp_path: pathlib.Path
):
    folder = cluster.credentials(tmp_path)
    units = cluster.units()
    addresses = [unit.public_address for unit in units.values()]
    with running(addresses, folder) as load:
        eventually(lambda: listed(cluster))
        began = time.time()
        killed = []
        for _ in range(2):
            dead = eventually(lambda: holder(cluster))
            cluster.juju.cli("chaos", "kill", units[dead].machine)
            killed.append(dead)
            count = len(alive(cluster))
            eventually(lambda count=count: len(alive(cluster)) >= count + 2, timeout=180, every=3)
            cluster.juju.cli("chaos", "start", units[dead].machine)
            cluster.wait_healthy(UNITS)
    assert load.missing() == []
    taken = in_bucket(cluster, machine)
    taken = taken[max(sum(each.taken_at < began for each in taken) - 1, 0) :]
    late = lateness(taken)
    print(f"holders {killed}, took {[each.duration for each in taken]}, late {late}")
    assert len({each.taken_by for each in taken}) > 1
    assert max(late) <= 60  # Allow for the dead unit's lease to expire, and for a busy machine.


def in_bucket(cluster: Cluster, machine: str) -> list[Manifest]:
    """Read the manifests of the listed backups from the bucket, and return them oldest first."""
    files = (f"{bucket.FOLDER}/*/etcd/snapshots/{each['id']}.json" for each in listed(cluster))
    texts = cluster.juju.ssh(machine, f"cat {' '.join(files)}")
    found = map(Manifest.from_json, re.findall(r"(?ms)^\{.*?^\}", texts))
    return sorted(found, key=lambda manifest: manifest.taken_at)


def lateness(taken: list[Manifest]) -> list[float]:
    """Return how many seconds late each backup started, except the first.

    Backups run at low priority, so one may take longer than the interval. The next is then due
    when it ends. If the backup unit changed, allow for one nearly complete backup that was lost
    with it.
    """
    longest = max(each.duration for each in taken)
    late = []
    for before, after in itertools.pairwise(taken):
        lost = longest if before.taken_by != after.taken_by else 0.0
        late.append(after.taken_at - before.taken_at - max(INTERVAL, before.duration) - lost)
    return late


def alive(cluster: Cluster) -> list[dict]:
    """Return the list of backups from a unit whose machine is running."""
    status = cluster.juju.status().apps["etcd"].units
    unit = next(name for name, u in status.items() if u.juju_status.current != "lost")
    task = cluster.juju.run(unit, "list-backups", {"format": "json"}, wait=120)
    return json.loads(task.results["backups"])


def fakes(now: float, cluster_id: int) -> list[Manifest]:
    """Return a manifest for each of the last 200 hours, from before any write. One is verified."""
    made = []
    for hours in range(1, 201):
        taken_at = now - hours * 3600
        name = manifest.new_id(taken_at, 1, 1)
        verified_at = taken_at + 60 if hours == 199 else None
        given = {"id": name, "file": f"{name}.db", "token": "fake", "raft_index": 1000 - hours}
        given |= {"cluster_id": cluster_id, "verified_at": verified_at}
        made.append(memory_store.manifest(taken_at, 1, name.encode(), **given))
    return made


def stored(manifests: list[Manifest], target: pathlib.Path) -> None:
    """Write a tar archive with the files and manifests of these backups."""
    with tarfile.open(target, "w") as tar:
        for backup in manifests:
            for name, content in (
                (backup.file, backup.id.encode()),
                (f"{backup.id}.json", backup.to_json().encode()),
            ):
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                entry.mtime = int(backup.taken_at)
                tar.addfile(entry, io.BytesIO(content))


def kept(taken: dict[str, float], now: float) -> set[str]:
    """Return the backups that `last=3 hourly=12 daily=5 weekly=2 age=7d` keeps.

    This is computed independently of the charm's code.
    """
    newest_first = sorted(taken, key=lambda name: taken[name], reverse=True)
    keep = set(newest_first[:3])
    for form, count in (("%Y-%m-%d %H", 12), ("%Y-%m-%d", 5), ("%G-%V", 2)):
        heads: dict[str, str] = {}
        for name in newest_first:
            moment = datetime.datetime.fromtimestamp(taken[name], datetime.UTC)
            heads.setdefault(moment.strftime(form), name)
        keep |= set(list(heads.values())[:count])
    return {name for name in keep if now - taken[name] <= 7 * 86400}


def test_pruning_follows_retention_rules(cluster: Cluster, machine: str, tmp_path: pathlib.Path):
    cluster.juju.config("etcd", {"backup-interval": "0", "cluster-name": "old"})
    cluster.wait_healthy(UNITS)
    now = time.time()
    cluster_id = cluster.members(cluster.leader())["header"]["cluster_id"]
    manifests = fakes(now, cluster_id)
    stored(manifests, tmp_path / "old.tar")
    cluster.juju.scp(str(tmp_path / "old.tar"), f"{machine}:/tmp/old.tar")
    folder = f"{bucket.FOLDER}/old/snapshots"
    unpack = f"sudo mkdir -p {folder} && sudo tar -C {folder} -xf /tmp/old.tar"
    cluster.juju.ssh(machine, f"{unpack} && sudo systemctl restart s3")
    assert len(listed(cluster)) == 200

    retention = "last=3 hourly=12 daily=5 weekly=2 age=7d"
    cluster.put("something", "changed")
    cluster.juju.config("etcd", {"backup-interval": f"{INTERVAL}s", "backup-retention": retention})
    taken = {manifest.id: manifest.taken_at for manifest in manifests}

    def is_pruned() -> bool:
        there = listed(cluster)
        left = {each["id"]: seconds(each["taken-at"]) for each in there}
        proven = [each["id"] for each in there if each["proven-at"]]  # Newest first.
        wanted = kept(taken | left, time.time()) | {*proven[:1]}
        return bool(proven) and left.keys() == wanted and not wanted <= taken.keys()

    eventually(is_pruned, timeout=600, every=2)
    cluster.juju.config("etcd", {"backup-interval": "0"})
    cluster.wait_healthy(UNITS)
    files = set(cluster.juju.ssh(machine, f"ls {folder}").split()) - {
        "owner.json",
        "heartbeat.json",
    }
    left = {each["id"] for each in listed(cluster)}
    assert {name.partition(".")[0] for name in files} == left
    assert len(files) == 2 * len(left)
