"""Keepers of the last release and of this revision share the same backups and archive."""

import json
import time

import archives
import bucket
import pytest
import released_charms
import snapshots
from cluster_under_test import Cluster, eventually
from mixed_revisions import refresh_unit, released_with_current_options
from stored_backups import COPIES, STORE, list_segments, read_revision, restore

from backup.catalog.manifest import Manifest

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2400)]

PRIMARY, SECONDARY = f"{bucket.FOLDER}/shop", f"{COPIES}/shop"
KEEPER_PID = "systemctl show etcd-keeper --property=MainPID --value"
OPTIONS = {
    "cluster-name": "shop",
    "backup-interval": "20s",
    "backup-retention": "last=3",
    "backup-copy-remote": "vault:copies",
    "archive": True,
    "archive-interval": "2s",
}
# The keys of the keeper's status file that report a denial or a failure. `problems` is left out,
# because it also names an upload that is in progress.
COMPLAINTS = "foreign mismatch unsealed error proof_error copy_error stays"


def read_status(cluster: Cluster, unit: str) -> dict:
    return json.loads(cluster.shell(unit, "cat /var/lib/etcd-keeper/status.json"))


def find_complaints(cluster: Cluster, *units: str) -> set[str]:
    found = {unit: read_status(cluster, unit) for unit in units}
    keys = COMPLAINTS.split()
    return {
        f"{unit} {key}: {found[unit][key]}" for unit in units for key in keys if found[unit][key]
    }


def read_manifests(cluster: Cluster, folder: str) -> dict[str, Manifest]:
    """Return the manifests in a folder of the store, by ID."""
    files = f"$(ls {folder}/snapshots/2*.json | grep -v '[.]pin[.]json')"
    each_on_a_line = f"for f in {files}; do tr -d '\\n' <$f; echo; done"
    lines = cluster.shell(STORE, f"({each_on_a_line}) 2>/dev/null").splitlines()
    found = (Manifest.from_json(line) for line in lines if line.endswith("}"))
    return {each.id: each for each in found}


def has_archived(cluster: Cluster, folder: str, revision: int) -> bool:
    names = (path.rpartition("/")[2] for path in list_segments(cluster, folder))
    ranges = (name.split("-")[:2] for name in names if name.endswith(".seg"))
    return any(int(first) <= revision <= int(last) for first, last in ranges)


def put_and_archive(cluster: Cluster, key: str, value: str) -> int:
    """Write a key, wait until the primary remote has the change, and return its revision."""
    cluster.put(key, value)
    revision = read_revision(cluster)
    eventually(lambda: has_archived(cluster, PRIMARY, revision), every=3)
    return revision


def elect(cluster: Cluster, unit: str, other: str) -> None:
    """Make `other` the etcd leader, because the follower's keeper takes the backups."""
    if cluster.raft_leader() != other:
        cluster.etcdctl(unit, f"move-leader {cluster.status(other)['header']['member_id']:x}")
    eventually(lambda: archives.writers(cluster).keys() == {unit}, timeout=240, every=3)


def await_duties(cluster: Cluster, unit: str, other: str) -> tuple[str, set[str]]:
    """Wait until `unit` has backed up, verified, archived, copied and pruned.

    Return the ID of one of its verified backups, and all that either keeper complained of.
    """
    revision = put_and_archive(cluster, f"/by/{unit}", "archived")
    seen = {PRIMARY: set(), SECONDARY: set()}
    complaints = set()

    def find_backup() -> str:
        cluster.etcdctl(unit, f"put /clock {time.time()}")  # An idle cluster gets no backups.
        complaints.update(find_complaints(cluster, unit, other))
        found = {folder: read_manifests(cluster, folder) for folder in seen}
        for folder, ids in seen.items():
            ids.update(found[folder])
        own = [m for m in found[PRIMARY].values() if m.taken_by == unit and m.revision > revision]
        verified = [m for m in own if m.compared and m.archive_verified_at]
        copied = [m.id for m in verified if m.id in found[SECONDARY]]
        pruned = all(ids - found[folder].keys() for folder, ids in seen.items())
        done = copied and pruned and has_archived(cluster, SECONDARY, revision)
        return max(copied) if done else ""

    return eventually(find_backup, timeout=300, every=8), complaints


def check_readable(cluster: Cluster, reader: str, writer: str, backup: str) -> None:
    """Pin and verify a backup of `writer` on `reader`, and read its part of the archive."""
    cluster.run("pin-backup", reader, backup_id=backup, label="kept")
    listed = cluster.run("list-backups", reader, format="json").results
    problems = filter(None, listed.get("problems", "").split("; "))
    assert all("no manifest yet" in each for each in problems) and not listed.get("gaps"), listed
    (record,) = (each for each in json.loads(listed["backups"]) if each["id"] == backup)
    assert record["authentic"] and record["proven-at"] and record["compared"]
    verified = cluster.run("verify-backup", reader, wait=300, backup_id=backup).results
    assert "equal to the cluster's" in str(verified)
    assert f"/by/{writer}" in cluster.run("history", reader, prefix="/by/").results["changes"]


def test_old_and_new_keepers_continue_each_others_backups(juju, etcd_charm, tmp_path):
    _, address = bucket.serve(juju)
    released = released_with_current_options(etcd_charm, tmp_path)
    juju.deploy(released, "etcd", num_units=2, config=OPTIONS)
    bucket.use(juju, address)
    cluster = Cluster(juju).wait_healthy(2, timeout=600)
    new = cluster.leader()
    (old,) = cluster.units().keys() - {new}
    elect(cluster, old, new)
    old_revision = put_and_archive(cluster, "stored", "by the last release")
    # Later backups then lack that revision, so a restore has to replay the archive.
    cluster.etcdctl(old, f"compact {put_and_archive(cluster, 'stored', 'later')}")
    eventually(lambda: read_manifests(cluster, SECONDARY), timeout=240, every=5)

    refresh_unit(cluster, new, etcd_charm)
    cluster.shell(new, "systemctl restart etcd-keeper")
    pinned, complaints = set(), set()
    for elected, other in ((new, old), (old, new)):
        elect(cluster, elected, other)
        backup, found = await_duties(cluster, elected, other)
        check_readable(cluster, other, elected, backup)
        pinned.add(backup)
        complaints |= found
    old_keeper = cluster.shell(old, KEEPER_PID).strip()
    cluster.wait_healthy(2)

    released_charms.refresh(cluster, etcd_charm)
    released_charms.check_refreshed(cluster)
    eventually(lambda: cluster.shell(old, KEEPER_PID).strip() not in ("0", old_keeper))
    archives.goes_on(cluster)
    put_and_archive(cluster, "stored", "after the refresh")
    complaints |= find_complaints(cluster, old, new)
    assert pinned <= read_manifests(cluster, PRIMARY).keys()

    restore(cluster, time="latest")
    cluster.wait_healthy(2, timeout=400)
    assert cluster.get("stored") == "after the refresh"
    snapshots.restore_and_expect(cluster, "stored", "by the last release", revision=old_revision)
    assert not complaints
    assert not cluster.failed_hooks()
