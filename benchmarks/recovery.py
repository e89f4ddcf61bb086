"""Recovery from a loss of quorum and from a loss of all disks, until the first write.

`recover` takes longer than `--force-new-cluster` because it leaves the old data untouched. It
starts etcd on a copy, takes a snapshot, and restores that with a higher revision. The largest cost
is proving that there is no quorum: the leader, and then the surviving unit, each wait long enough
for an election. Four hooks run one after the other, and a connection to the lost machines must
time out before clients are let in.

Recovery from total loss starts its 60 seconds only when a hook has noticed the loss. After that
wait, every unit must report that it still sees no quorum, which takes another round of hooks. The
units then download the backup.
"""

import time
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL

from benchmarks import restore_time
from benchmarks.support import deployment
from benchmarks.support.figures import Figure, stopwatch
from benchmarks.support.shared_cluster import SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

    from benchmarks.support.shared_cluster import SharedCluster

_COPY = "/var/lib/etcd-manual"
_PREPARE_COPY = (
    f"systemctl stop etcd && cp -a /var/lib/etcd/current/etcd {_COPY} && systemctl start etcd && "
    f"sed -e 's|/var/lib/etcd/current/etcd|{_COPY}|; s/:2379/:12379/g; s/:2380/:12380/g' "
    "-e '/^initial-cluster:/d; $a force-new-cluster: true' /etc/etcd/etcd.conf.yaml "
    f">{_COPY}.yaml "
    "&& sync"
)
_FORCE_NEW_CLUSTER = (
    "systemd-run --quiet --unit=manual --service-type=notify "
    f"etcd --config-file {_COPY}.yaml && "
    f"{ETCDCTL} --endpoints=https://127.0.0.1:12379 put bench/recovered yes"
)


def measure_quorum_loss(shared: SharedCluster) -> Iterator[Figure]:
    """Lose two of three machines, and compare `recover` with `--force-new-cluster`."""
    cluster, survivor = shared.cluster, shared.cluster.leader()
    manual = _force_new_cluster(cluster, survivor)
    shared.await_healthy()
    with shared.probe() as probe:
        cluster.lose_all_but(survivor)
        cluster.juju.wait(
            lambda status: status.apps[cluster.app].units[survivor].juju_status.current == "idle"
        )
        began = time.monotonic()
        cluster.run("recover", survivor, deployment.TIMEOUT, confirm=True)
        _, first_write = probe.await_replacement()
    yield Figure(
        "Recovery from quorum loss", first_write - began, manual, against="`--force-new-cluster`"
    )


def _force_new_cluster(cluster: Cluster, unit: str) -> float:
    """Start etcd with `--force-new-cluster`, and return the seconds until it accepts a write.

    etcd runs on a copy of the unit's data.
    """
    cluster.shell(unit, _PREPARE_COPY)
    with stopwatch() as seconds:
        cluster.shell(unit, _FORCE_NEW_CLUSTER)
        elapsed = seconds()
    cluster.shell(unit, f"systemctl stop manual; rm -rf {_COPY} {_COPY}.yaml")
    return elapsed


def measure_total_loss(shared: SharedCluster) -> Iterator[Figure]:
    """Delete the data of all units, and wait for the automatic recovery.

    The machines stay, because the time to provision new ones depends only on the cloud.
    """
    cluster, units = shared.cluster, list(shared.cluster.units())
    restore = restore_time.restore_from_s3(shared)
    shared.run_action("verify-backup", backup_id=shared.create_backup()[0])

    def everywhere(command: str) -> None:
        deployment.in_parallel(lambda unit: cluster.shell(unit, command), units)

    with shared.probe() as probe:
        everywhere("systemctl stop etcd && rm -rf /var/lib/etcd/current")
        began = time.monotonic()
        # Trigger a hook now, as if these were new units that run their first hook.
        everywhere("touch /run/etcd-charm/wake")
        _, first_write = probe.await_replacement()
    shared.await_healthy()
    yield Figure(
        "Automatic recovery from the loss of all disks",
        first_write - began,
        restore.seconds,
        against="a restore from S3",
    )


BENCHMARKS = (
    SharedBenchmark("recover", "`recover` after a loss of quorum", measure_quorum_loss, once=True),
    SharedBenchmark(
        "total-loss", "recovery after all disks are lost", measure_total_loss, once=True
    ),
)
