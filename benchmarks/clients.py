"""What etcd's own client sees during the charm's routine work, on the data of `many-keys`."""

from __future__ import annotations

import contextlib
import functools
import shutil
import statistics
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks import many_keys
from benchmarks.report import client_table
from benchmarks.support import (
    go_client,
    kubernetes_data,
    kubernetes_lease,
    manual_member,
    member_changes,
    page_cache,
    process_usage,
    routine_work,
    shared_cluster,
)
from benchmarks.support.figures import Benchmark, Figure, log
from benchmarks.support.process_usage import PeakMemory
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from benchmarks.support.go_client import Report
    from benchmarks.support.shared_cluster import SharedCluster
    from support.control_plane import ControlPlane

    Work = Callable[[SharedCluster], object]

_MEMORY_LIMIT = 200.0  # MiB
_THROUGHPUT = 0.97  # the least share of the write throughput that idle keepers must leave
# What to do with the keepers before each throughput round. This order cancels a steady drift.
_KEEPER_COMMANDS = ("stop", "start", "start", "stop") * 3
_KEEPER_START = 8.0  # seconds until a started keeper is idle
_PROGRAMS = (process_usage.HOOKS, process_usage.KEEPER, routine_work.SCRIPT.encode())


class Observer:
    """Runs work on a cluster while clients use it.

    Attributes:
        memory: the peak MiB of any hook or keeper so far, with its child processes.
        kubernetes: an API server through which to renew a Lease during the charm's work.
        gaps: the seconds between those renewals.
    """

    def __init__(self, shared: SharedCluster) -> None:
        self._shared = shared
        self.memory = 0.0
        self.kubernetes: ControlPlane | None = None
        self.gaps: list[float] = []

    def observe(self, work: Work, cached: bool, *more_endpoints: str) -> Report:
        """Return what the Go client sees during `work`."""
        shared = self._shared
        routine_work.await_idle_members(shared)
        share = page_cache.set_cached(shared.cluster, cached)
        endpoints = [*shared.cluster.endpoints(), *more_endpoints]
        with PeakMemory(*_PROGRAMS) as peak:
            report = go_client.observe(lambda: work(shared), endpoints, shared.tls)
        self.memory = max(self.memory, peak.mib)
        failed = f"{len(report.errors)} of {report.requests} requests failed"
        log(f"{failed}, {share:.0%} cached, {peak.mib:.0f} MiB")
        for error in report.errors[:3]:
            log(f"Failed at {error}")
        return report

    def observe_charm(self, work: Work, cached: bool) -> Report:
        """Run `observe`, and renew the Kubernetes Lease meanwhile."""
        with contextlib.ExitStack() as stack:
            if self.kubernetes:
                stack.enter_context(kubernetes_lease.renewing(self.kubernetes, self.gaps))
            return self.observe(work, cached)

    def measure_checks(self, cached: bool) -> Iterator[Figure]:
        """Measure the work that leaves every member running."""
        single = len(self._shared.cluster.units()) == 1
        manual = self.observe(routine_work.save_snapshot_by_hand, cached)
        checks: dict[str, Work] = {
            "Scheduled backup and verification": routine_work.back_up_and_verify,
            **({} if single else {"Comparison of members": routine_work.compare_members}),
            "The archiver's catch-up and hash": routine_work.resume_archiver,
            "`health`": lambda shared: shared.cluster.run("health"),
            "`usage`": lambda shared: shared.cluster.run("usage", wait=900, sample=0),
        }
        if not single and routine_work.has_local_snapshots(self._shared):
            checks["Local snapshot"] = routine_work.take_local_snapshot
        for name, work in checks.items():
            if work is routine_work.resume_archiver:
                routine_work.leave_archiver_behind(self._shared)
            report = self.observe_charm(work, cached)
            label = f"{name}, one member" if single else name
            yield from client_table.check_figures(label, cached, report, manual)

    def measure_restarts(self, cached: bool) -> Iterator[Figure]:
        """Measure the work that takes each member out of service in turn."""
        by_hand = functools.cache(lambda work: self.observe(work, cached))
        for name, work, manual in (
            ("Rolling restart", member_changes.restart, member_changes.restart_by_hand),
            ("Patch upgrade", member_changes.upgrade, member_changes.restart_by_hand),
            ("Defragmentation", member_changes.defragment, member_changes.defragment_by_hand),
        ):
            report = self.observe_charm(work, cached)
            yield from client_table.change_figures(name, cached, report, by_hand(manual))

    def measure_scaling(self, cached: bool) -> Iterator[Figure]:
        """Measure adding a fourth member, and removing it while the client uses it."""
        cluster, unit = self._shared.cluster, self._shared.cluster.leader()
        added = self.observe_charm(member_changes.add_unit, cached)
        removed = self.observe_charm(member_changes.remove_unit, cached)
        url = manual_member.endpoint(cluster, unit)

        def add(_: SharedCluster) -> None:
            manual_member.add(cluster, unit)
            eventually(lambda: cluster.etcdctl(unit, "endpoint health 2>&1", endpoints=url))

        manual = self.observe(add, cached)
        yield from client_table.change_figures("Adding a unit", cached, added, manual)
        manual = self.observe(lambda _: manual_member.remove(cluster, unit), cached, url)
        yield from client_table.change_figures("Removing a unit", cached, removed, manual)


def fill(shared: SharedCluster) -> None:
    """Write the data of `many-keys`."""
    log(f"Writing {many_keys.KEYS[-1]:,} keys")
    with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
        kubernetes_data.write_objects(client, 0, many_keys.KEYS[-1])


def enable_backups(shared: SharedCluster) -> None:
    """Turn on backups and the archive, so that no backup is due until a measurement starts it."""
    shared.create_backup()
    shared.run_action("verify-backup")
    options = {"backup-interval": "24h", "archive": True}
    shared.cluster.juju.config(shared.cluster.app, options)
    routine_work.resume_archiver(shared)


def measure_throughput(shared: SharedCluster) -> Figure:
    """Write at full speed, alternately with stopped keepers and with idle keepers."""
    rates: dict[str, list[float]] = {"stop": [], "start": []}
    for verb in _KEEPER_COMMANDS:
        shared.cluster.everywhere(f"systemctl {verb} etcd-keeper")
        time.sleep(_KEEPER_START)
        rates[verb].append(go_client.measure_write_rate(shared.cluster.endpoints(), shared.tls))
    log(f"Writes per second: {rates}")
    idle, stopped = (1e6 / statistics.median(rates[verb]) for verb in ("start", "stop"))
    name = "Time for 1,000 writes at full speed, with idle keepers"
    return Figure(name, idle, stopped, round(1 / _THROUGHPUT, 3), "ms", "stopped keepers")


def measure() -> Iterator[Figure]:
    """Measure all work on three members, and then the checks on a single member."""
    go_client.build()
    with shared_cluster.deploy(()) as shared:
        fill(shared)
        yield measure_throughput(shared)
        enable_backups(shared)
        observer = Observer(shared)
        with contextlib.ExitStack() as stack:
            if shutil.which("micromamba"):
                server = kubernetes_lease.api_server(shared.cluster.endpoints(), shared.tls)
                observer.kubernetes = stack.enter_context(server)
            else:
                log("Leaving out kube-apiserver, because micromamba is needed to install it")
            for cached in (False, True):
                yield from observer.measure_checks(cached)
                yield from observer.measure_restarts(cached)
                yield from observer.measure_scaling(cached)
        observer.kubernetes = None
        if observer.gaps:
            name = "Longest time between two renewals of a Kubernetes Lease"
            yield Figure(name, max(observer.gaps), kubernetes_lease.DEADLINE, 1, against="limit")
        while len(shared.cluster.units()) > 1:
            member_changes.remove_unit(shared)
        for cached in (False, True):
            yield from observer.measure_checks(cached)
    name = "Peak memory of the charm in routine work"
    yield Figure(name, observer.memory, _MEMORY_LIMIT, 1, "MiB", "limit")


BENCHMARKS = (Benchmark("clients", "what clients see during routine work", measure),)
