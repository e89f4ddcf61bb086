"""What etcd's own client sees during the charm's work on a busy cluster."""

import functools
import time
from typing import TYPE_CHECKING

from benchmarks.report import client_table
from benchmarks.support import (
    go_client,
    member_changes,
    resident,
    routine_work,
    shared_cluster,
    workloads,
)
from benchmarks.support.figures import Benchmark, Figure, log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from benchmarks.support.shared_cluster import SharedCluster

# Each row has a name, the work, and whether that work may change the raft leader.
_WORK: tuple[tuple[str, Callable[[SharedCluster], object], bool], ...] = (
    ("None", lambda _: time.sleep(20), False),
    ("`etcdctl snapshot save`", routine_work.save_snapshot_by_hand, False),
    ("Backup and verification", routine_work.back_up_and_verify, False),
    ("Local snapshot", routine_work.take_local_snapshot, False),
    ("`defrag`", member_changes.defragment, True),
    ("Rolling restart", member_changes.restart, True),
    ("Rolling reboot", member_changes.reboot, True),
    ("Patch upgrade", member_changes.upgrade, True),
    ("Adding a unit", member_changes.add_unit, True),
    ("Removing the raft leader's unit", member_changes.remove_raft_leader, True),
)
_SMALL_ONLY = (
    ("Adding two units", member_changes.add_two_units, True),
    ("Removing three of five units, with the raft leader", member_changes.remove_three, True),
)


def measure(workload: workloads.Workload) -> Iterator[Figure]:
    """Run each kind of work in turn, while one client keeps running."""
    go_client.build()
    with shared_cluster.deploy(()) as shared, resident.databases():
        workloads.fill(shared, workload.keys)
        load = workloads.fit_reads(shared, workload.load)
        yield client_table.read_rate_figure(workload.name, load, workload.load)
        workloads.enable_backups(shared, "24h")
        with go_client.running(load, shared.cluster.endpoints(), shared.tls) as client:
            for name, work, moves_leader in _WORK + (
                _SMALL_ONLY if workload is workloads.SMALL else ()
            ):
                log(name)
                report = client.observe(functools.partial(work, shared))
                yield from client_table.row_figures(workload.name, name, report, moves_leader)
        yield client_table.gap_figure(workload.name, workloads.count_archive_gaps(shared))


BENCHMARKS = tuple(
    Benchmark(
        f"clients-{each.name}",
        f"what clients see during routine work on a {each.name} cluster",
        functools.partial(measure, each),
        group="clients",
    )
    for each in (workloads.SMALL, workloads.MEDIUM)
)
