"""A restore from a file and from S3, compared with `etcdutl` by hand: total time and downtime."""

import dataclasses
import json
import os
import tempfile
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks.support import deployment, figures, manual_backup
from benchmarks.support.figures import Figure, log
from benchmarks.support.process_usage import PeakMemory
from benchmarks.support.shared_cluster import Cost, SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from benchmarks.support.shared_cluster import SharedCluster

_TIME_GOALS = {64: 2.0, 1024: 1.2}  # by database size in MiB
_DOWNTIME_GOAL = 3.0
_FILE = "/home/ubuntu/manual.db"  # the snapshot on each machine, for a restore by hand
_CURRENT, _NEW, _OLD = (f"/var/lib/etcd/{name}" for name in ("current/etcd", "manual", "saved"))
_STAMP = "/var/lib/etcd/current/stamp.json"
_MEMBER_RSS = "grep VmRSS /proc/$(systemctl show etcd --property=MainPID --value)/status"


@dataclasses.dataclass(frozen=True)
class RestoreCost(Cost):
    """The cost of a restore. `seconds` runs from the command to the first acknowledged write.

    Attributes:
        downtime: seconds between the old cluster's last write and the new cluster's first.
    """

    downtime: float


def measure_file(shared: SharedCluster) -> Iterator[Figure]:
    """Compare a restore from a snapshot on the leader with copying that file by hand."""
    charm, rss = restore_from_file(shared), member_memory(shared)
    manual = restore_file_by_hand(shared, _snapshot(shared))
    size = shared.size
    yield Figure(figures.FILE_RESTORE, charm.seconds, manual.seconds, _TIME_GOALS.get(size))
    yield Figure(figures.DOWNTIME, charm.downtime, manual.downtime, _DOWNTIME_GOAL)
    yield Figure("Peak memory of the charm in a restore", charm.memory, unit="MiB")
    yield Figure(figures.MEMBER_MEMORY, rss, unit="MiB")


def member_memory(shared: SharedCluster) -> float:
    """Return the resident memory of the largest etcd, in MiB."""
    lines = shared.cluster.everywhere(_MEMBER_RSS).values()
    return max(int(line.split()[1]) for line in lines) / 1024


def restore_file_by_hand(shared: SharedCluster, path: str) -> RestoreCost:
    """Return the cost of copying a snapshot from the leader to all units, and restoring it."""
    cluster, leader = shared.cluster, shared.cluster.leader()
    cluster.shell(leader, f"install --mode=644 {path} {_FILE}")
    with tempfile.NamedTemporaryFile() as local:

        def copy(unit: str) -> None:
            if unit != leader:
                cluster.juju.scp(local.name, f"{unit}:{_FILE}")

        return _restore_by_hand(
            shared, copy, first=lambda: cluster.juju.scp(f"{leader}:{_FILE}", local.name)
        )


def measure_s3(shared: SharedCluster) -> Iterator[Figure]:
    """Compare a restore from S3 with downloading the same backup on each machine by hand."""
    charm, cluster = restore_from_s3(shared), shared.cluster
    folder = json.loads(cluster.shell(cluster.leader(), "cat /etc/etcd/keeper.json"))["config"][
        "folder"
    ]
    source = f"vault:backups/{folder}/snapshots/{shared.backup_id()}.db"
    manual_backup.configure(cluster, shared.bucket_address)
    download = f"{manual_backup.RCLONE} copyto {source} {_FILE}"
    manual = _restore_by_hand(shared, lambda unit: cluster.shell(unit, download))
    yield Figure(figures.S3_RESTORE, charm.seconds, manual.seconds, _TIME_GOALS.get(shared.size))


def restore_from_file(shared: SharedCluster) -> RestoreCost:
    """Return the cost of restoring a snapshot file, at the current database size."""
    return shared.cached("file-restore", lambda: restore_once(shared, path=_snapshot(shared)))


def restore_from_s3(shared: SharedCluster) -> RestoreCost:
    """Return the cost of restoring a backup from S3, at the current database size."""
    return shared.cached("s3-restore", lambda: restore_once(shared, backup_id=shared.backup_id()))


def _snapshot(shared: SharedCluster) -> str:
    """Return the path of a snapshot file on the leader. One is taken for each database size."""
    return shared.cached("snapshot", lambda: shared.run_action("snapshot")[0]["snapshot"]["path"])


def restore_once(shared: SharedCluster, **source: str) -> RestoreCost:
    """Run the `restore` action with these parameters, and return its cost."""
    leader = shared.cluster.leader()
    os.sync()
    with shared.probe() as probe, PeakMemory() as peak:
        began = time.monotonic()
        shared.cluster.run("restore", leader, deployment.TIMEOUT, skip_backup=True, **source)
        last, first = probe.await_replacement()
    log(f"restore took {first - began:.1f} s, {first - last:.1f} s of it without writes")
    shared.await_healthy()
    return RestoreCost(first - began, peak.mib, first - last)


def _restore_by_hand(
    shared: SharedCluster,
    get_file: Callable[[str], object],
    first: Callable[[], object] = lambda: None,
) -> RestoreCost:
    """Restore as a careful operator does, and then put the charm's cluster back.

    The operator prepares the new data on all machines while the old cluster serves, and then stops
    and starts all members at once.

    Args:
        shared: the cluster.
        get_file: a function that puts the snapshot at the path `_FILE` on a unit.
        first: a function that runs once before any call of `get_file`. Its time counts too.
    """
    cluster = shared.cluster
    peers = {name: f"https://{u.public_address}:2380" for name, u in cluster.units().items()}
    units, initial = list(peers), ",".join(f"{u.replace('/', '-')}={peers[u]}" for u in peers)

    def everywhere(command: str) -> None:
        deployment.in_parallel(lambda unit: cluster.shell(unit, command), units)

    def prepare(unit: str) -> None:
        get_file(unit)
        cluster.shell(
            unit,
            "tool=$(command -v etcdutl || echo 'env ETCDCTL_API=3 etcdctl'); "
            f"$tool snapshot restore {_FILE} --data-dir={_NEW} --name={unit.replace('/', '-')} "
            f"--initial-cluster={initial} --initial-cluster-token=manual "
            f"--initial-advertise-peer-urls={peers[unit]} && chown -R etcd: {_NEW}",
        )

    # Make the baseline behave like a plain etcd: stop the charm's background services, and turn
    # off etcd's corruption check at start-up. Without the IDs in the stamp, any data may start.
    everywhere(
        "systemctl stop etcd-keeper 'etcd-wake-*.timer'; "
        f"sed -i.saved s/wal_metadata/ignored/ {_STAMP}; "
        "sed -i 's/corrupt-check: true/corrupt-check: false/;"
        "s/InitialCorruptCheck=true/InitialCorruptCheck=false/' /etc/etcd/etcd.conf.yaml"
    )
    os.sync()
    with shared.probe() as probe:
        began = time.monotonic()
        first()
        deployment.in_parallel(prepare, units)
        everywhere(
            f"systemctl stop etcd && mv {_CURRENT} {_OLD} && mv {_NEW} {_CURRENT} && "
            "systemctl start --no-block etcd"
        )
        last_write, first_write = probe.await_replacement()
    everywhere(f"systemctl stop etcd; rm -rf {_CURRENT} {_FILE}; mv {_OLD} {_CURRENT}")
    everywhere(f"mv {_STAMP}.saved {_STAMP}; systemctl start --no-block etcd etcd-keeper")
    eventually(lambda: all(map(cluster.serves, units)), deployment.TIMEOUT)
    shared.await_healthy()
    return RestoreCost(first_write - began, 0.0, first_write - last_write)


BENCHMARKS = (
    SharedBenchmark("restore", "a restore from a file: time, downtime, memory", measure_file),
    SharedBenchmark("restore-s3", "a restore from S3", measure_s3),
)
