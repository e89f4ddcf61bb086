"""`latest` restores the newest sound state that the cluster really had.

The tests share one unit, and each uses a folder of its own. The last test adds two more units.
"""

import json

import bucket
import pytest
import snapshots
from cluster_under_test import ETCDCTL, Cluster, eventually
from stored_backups import COPIES, STORE, list_files, list_segments, read_revision, restore

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

LOCAL = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379"
CURRENT = "/var/lib/etcd/current"
STATE = "var/lib/etcd/current var/lib/etcd-keeper"
STOP, START = "systemctl stop etcd-keeper etcd", "systemctl start etcd etcd-keeper"
FREQUENT = {"backup-interval": "10s", "backup-retention": "last=2", "archive": False}
ARCHIVED = {"backup-interval": "24h", "archive": True, "archive-interval": "2s"}


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    juju.deploy(etcd_charm, "etcd", config=FREQUENT)
    bucket.use(juju, address)
    return Cluster(juju).wait_healthy(1)


def list_revisions(cluster: Cluster, folder: str) -> list[int]:
    """Return the revision of each backup in a folder of the store."""
    return [int(name.split("-r")[-1].split("-")[0]) for name in list_manifests(cluster, folder)]


def list_manifests(cluster: Cluster, folder: str) -> set[str]:
    return list_files(cluster, folder, "*Z-g*-r*.json")


def put_command(prefix: str, count: int) -> str:
    return f"for n in $(seq {count}); do {LOCAL} put {prefix}$n x || exit 1; done"


def write(cluster: Cluster, prefix: str, count: int) -> None:
    cluster.shell(cluster.leader(), put_command(prefix, count))


def read_keys(cluster: Cluster, prefix: str) -> set[str]:
    return set(cluster.etcdctl(cluster.leader(), f"get --prefix --keys-only {prefix}").split())


def is_blocked(cluster: Cluster) -> bool:
    return cluster.units()[cluster.leader()].workload_status.current == "blocked"


def is_archived(cluster: Cluster) -> bool:
    text = cluster.shell(cluster.leader(), "cat /var/lib/etcd-keeper/archive.json")
    return json.loads(text)["stored"] >= read_revision(cluster)


def archive_into(cluster: Cluster, name: str, copy: str = "") -> str:
    """Start archiving into a new folder, and return its path on the store."""
    folder = f"{bucket.FOLDER}/{name}"
    cluster.put("first", name)  # An empty cluster's first key would cause another backup.
    cluster.juju.config("etcd", {**ARCHIVED, "cluster-name": name, "backup-copy-remote": copy})
    eventually(lambda: list_manifests(cluster, folder), every=3)
    cluster.put("started", name)
    eventually(lambda: list_segments(cluster, folder) and is_archived(cluster), every=3)
    return folder


def test_new_application_leaves_its_namesakes_backups_alone(cluster, juju, etcd_charm):
    cluster.put("old", "kept")
    cluster.run("create-backup")
    remote = {key: juju.config("etcd")[key] for key in ("rclone-config", "backup-remote")}
    juju.remove_application("etcd")
    eventually(lambda: "etcd" not in juju.status().apps, 300)
    folder = f"{bucket.FOLDER}/*/etcd"
    before = list_files(cluster, folder)
    assert list_manifests(cluster, folder)

    juju.deploy(etcd_charm, "etcd", config={**FREQUENT, "local-snapshot-interval": "15s"})
    unit = cluster.wait_healthy(1).leader()
    juju.grant_secret(remote["rclone-config"], "etcd")
    juju.config("etcd", remote)
    eventually(lambda: is_blocked(cluster) or list_files(cluster, folder) != before, every=3)
    assert list_files(cluster, folder) == before
    assert "restore time=latest dry-run=true" in cluster.says(unit, "cluster-name=")

    taken = set(cluster.shell(unit, f"ls {snapshots.FOLDER} 2>/dev/null || true").split())
    cluster.put("new", "discarded")
    eventually(lambda: set(cluster.shell(unit, f"ls {snapshots.FOLDER}").split()) - taken, every=3)
    assert list_files(cluster, folder) == before and is_blocked(cluster)

    restore(cluster, time="latest")
    cluster.wait_healthy(1, timeout=400)
    assert (cluster.get("old"), cluster.get("new")) == ("kept", "")
    revision = read_revision(cluster)
    cluster.put("later", "backed up")
    eventually(lambda: max(list_revisions(cluster, folder)) > revision, every=3)


def test_gap_in_the_archive_is_closed_after_a_reboot(cluster):
    folder, unit = archive_into(cluster, "gap"), cluster.leader()
    # The lock keeps the backup from starting until the reboot, as a defragmentation would.
    lock = "systemd-run --quiet flock /run/etcd-charm/member.lock sleep 1800"
    newest = f"$({LOCAL} put /gap/last x -w fields | awk '/Revision/ {{print $3; exit}}')"
    compact = f"{LOCAL} compact --physical {newest}"
    commands = ("systemctl stop etcd-keeper", lock, put_command("/gap/", 20), compact, START)
    cluster.juju.exec(" && ".join(commands), unit=unit)
    eventually(lambda: "were not archived" in cluster.run("health").results["backups"], every=3)
    write(cluster, "/gap/after-", 5)
    eventually(lambda: is_archived(cluster), every=3)
    keys, stored = read_keys(cluster, "/gap/"), max(list_revisions(cluster, folder))

    # This file has the request for a backup. The unit that is elected next would not have it.
    forget = "rm /var/lib/etcd-keeper/archive.json && sync --file-system /var/lib/etcd-keeper"
    cluster.shell(unit, f"systemctl kill --signal=STOP etcd-keeper && {forget}")
    cluster.kill(unit)
    cluster.start(unit)
    cluster.wait_healthy(1)
    try:
        eventually(lambda: max(list_revisions(cluster, folder)) > stored, timeout=60, every=3)
    finally:
        print(cluster.run("health").results["backups"])
        print(cluster.run("restore", time="latest", dry_run=True).results)

    restore(cluster, time="latest")
    assert read_keys(cluster.wait_healthy(1), "/gap/") == keys


def test_two_remotes_never_mix_two_histories(cluster):
    folder, unit = archive_into(cluster, "fork", "vault:copies"), cluster.leader()
    copies = f"{COPIES}/fork"
    cluster.juju.exec(f"{STOP}; tar -C / -cf /root/disk.tar {STATE}; {START}", unit=unit)
    write(cluster, "/fork/old-", 40)
    eventually(lambda: is_archived(cluster), every=3)
    segments, old = list_segments(cluster, folder), read_keys(cluster, "/fork/")
    cluster.shell(unit, "systemctl restart etcd-keeper")  # It then copies the archive at once.
    eventually(lambda: segments <= list_segments(cluster, copies), 240, every=3)

    cluster.shell(unit, "systemctl kill --signal=STOP etcd-keeper")  # It must not see the loss.
    cluster.shell(STORE, f"rm -r {folder} && systemctl restart s3")
    revert = f"cd / && rm -r {STATE} && tar -xpf /root/disk.tar"
    kill = "systemctl kill --signal=KILL etcd-keeper"
    cluster.juju.exec(f"{kill}; {STOP}; {revert}; {START}", unit=unit)
    eventually(lambda: is_blocked(cluster) or list_manifests(cluster, folder), every=3)
    assert not read_keys(cluster, "/fork/")
    for prefix, count in (("/fork/first-", 1), ("/fork/new-", 60)):
        write(cluster, prefix, count)
        eventually(lambda: is_blocked(cluster) or is_archived(cluster), every=3)
    new = read_keys(cluster, "/fork/")

    restore(cluster, time="latest")
    restored = eventually(lambda: read_keys(cluster, "/fork/"))
    assert restored in (old, new), f"{len(restored & old)} old, {len(restored & new)} new keys"
    cluster.wait_healthy(1)


def test_latest_passes_over_a_damaged_backup(cluster):
    manual = {"backup-interval": "0", "archive": False, "backup-copy-remote": ""}
    cluster.juju.config("etcd", {**manual, "cluster-name": "damaged"})
    cluster.put("kept", "original-value")
    cluster.juju.add_unit("etcd", num_units=2)
    cluster.wait_healthy(3, timeout=420)
    eventually(lambda: "unchecked-copy" not in str(cluster.everywhere(f"ls {CURRENT}")), every=3)
    sound = cluster.run("create-backup").results["backup"]["id"]
    cluster.put("later", "value")
    unit = next(name for name in cluster.units() if name != cluster.raft_leader())
    database = f"{CURRENT}/etcd/member/snap/db"
    cluster.shell(
        unit,
        f"for at in $(grep -abo original-value {database} | cut -d: -f1); "
        f"do printf X | dd of={database} bs=1 seek=$at conv=notrunc status=none; done",
    )
    damaged = cluster.run("create-backup", unit).results["backup"]["id"]
    print(cluster.refusal("verify-backup", backup_id=damaged))
    # Do not wait ten minutes for the periodic comparison, which has the member replaced.
    confirmed = "/var/lib/etcd-keeper/data-confirmed"
    cluster.shell(unit, f"touch -d yesterday {confirmed}; systemctl restart etcd-keeper")
    eventually(lambda: cluster.get("kept", unit) == "original-value", 300, every=3)
    cluster.wait_healthy(3)

    preview = dict(cluster.run("restore", dry_run=True, backup_id="latest").results)
    assert damaged in preview.pop("warning") and sound in str(preview)
    stopped = cluster.refusal("restore", time="latest")
    assert f"backup {damaged} is not used" in stopped and f"backup-id={sound}" in stopped
    restore(cluster, backup_id=sound)
    cluster.wait_healthy(3, timeout=400)
    assert {cluster.get("kept", each) for each in cluster.units()} == {"original-value"}
