"""An etcd upgrade and downgrade under load, compared with the same steps by hand."""

import concurrent.futures
import contextlib
import os
import pathlib
import statistics
import tempfile
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

import release as releases
from cluster_under_test import eventually
from load import Load

import errors
from benchmarks.support import deployment, manual_cluster, writers
from benchmarks.support.figures import Benchmark, Figure, log, stopwatch
from cluster.upgrade import rollout
from etcd.client.api import Client
from etcd.release import downgrade

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

    from benchmarks.support.manual_cluster import ManualCluster

_UNITS = 3
# Use the median of several rounds. All members share one disk, so a single disk stall can cause
# the longest gap between writes in a round.
_ROUNDS = 3
_OLD, _NEW = "3.5", "3.6"
_ACTIVE_RELEASE = "readlink -f /usr/local/lib/etcd"
_TIMESTAMP = "systemctl show etcd --property={}TimestampMonotonic --value"


class _Change(NamedTuple):
    """The measurements of one upgrade or downgrade.

    Attributes:
        seconds: from the first member's stop to the last member's start.
        gap: the longest time between two writes, in seconds.
        unanswered: writes without a response, for clients that use one endpoint at a time.
        failed: failed writes of a client that fails over between all endpoints.
    """

    seconds: float
    gap: float
    unanswered: int
    failed: int


def measure() -> Iterator[Figure]:
    """Measure an etcd upgrade and a downgrade, first by the charm and then by hand.

    The charm and the manual procedure wait equally long between two members.
    """
    up, down, manual_up, manual_down = (list[_Change]() for _ in range(4))
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        tarballs = {
            minor: releases.packed(folder / f"{minor}.tar.gz", releases.built(minor))
            for minor in (_OLD, _NEW)
        }
        with deployment.deploy(_UNITS, resources={"etcd": str(tarballs[_OLD])}) as cluster:
            old = new = _active_release(cluster)
            for _ in range(_ROUNDS):
                up.append(_change(cluster, folder, tarballs[_NEW], "upgrade"))
                new = _active_release(cluster)
                down.append(_change(cluster, folder, tarballs[_OLD], "downgrade"))
            with manual_cluster.bootstrap(cluster, old) as manual:
                for _ in range(_ROUNDS):
                    manual_up.append(_change_by_hand(manual, new, is_downgrade=False))
                    manual_down.append(_change_by_hand(manual, old, is_downgrade=True))
    yield from _figures("an upgrade", _combine(up), _combine(manual_up))
    yield from _figures("a downgrade", _combine(down), _combine(manual_down))


def _combine(rounds: list[_Change]) -> _Change:
    """Merge several rounds into one result, with median durations and summed write counts."""
    seconds, gaps, unanswered, failed = zip(*rounds, strict=True)
    return _Change(
        statistics.median(seconds), statistics.median(gaps), sum(unanswered), sum(failed)
    )


def _figures(name: str, charm: _Change, manual: _Change) -> Iterator[Figure]:
    yield Figure(f"Restarts of {_UNITS} members in {name}", charm.seconds, manual.seconds, 1.3)
    yield Figure(f"Longest gap between writes in {name}", charm.gap, manual.gap, 1.2)
    yield Figure(
        f"Writes without a response in {name}", charm.unanswered, manual.unanswered, unit="writes"
    )
    name = f"Failed writes of a client with failover in {name}"
    yield Figure(name, charm.failed, 0, 1, "writes", "limit")


@contextlib.contextmanager
def _failover_client(load: Load) -> Iterator[list[errors.EtcdError]]:
    """Write with a client that knows all endpoints. Yield the list of its errors."""
    failures, done = list[errors.EtcdError](), threading.Event()

    def write(client: Client) -> None:
        while not done.wait(0.05):
            try:
                client.put("failover", "written")
            except errors.EtcdError as error:
                failures.append(error)

    with (
        Client(load.endpoints, load.tls) as client,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        writing = pool.submit(write, client)
        try:
            yield failures
        finally:
            done.set()
            writing.result()


def _active_release(cluster: Cluster) -> str:
    """Return the folder of the release that all units run."""
    (folder,) = set(cluster.everywhere(_ACTIVE_RELEASE).values())
    return folder


def _change(cluster: Cluster, folder: pathlib.Path, tarball: pathlib.Path, action: str) -> _Change:
    """Attach a release and switch to it with `action`, while clients write."""
    before = _active_release(cluster)
    releases.attach(cluster, tarball)
    cluster.says(cluster.leader(), "is available but not in use", timeout=300)
    credentials = pathlib.Path(tempfile.mkdtemp(dir=folder))
    os.sync()  # Otherwise the attached files would be flushed during the measurement.
    with (
        cluster.writing(credentials, rate=writers.GAP_RATE) as load,
        _failover_client(load) as failures,
    ):
        began = time.monotonic()
        cluster.run(action, confirm=True)
        eventually(
            lambda: before not in cluster.everywhere(_ACTIVE_RELEASE).values(), 900, every=5
        )
        cluster.wait_healthy(_UNITS)
    stopped = cluster.everywhere(_TIMESTAMP.format("InactiveEnter")).values()
    started = cluster.everywhere(_TIMESTAMP.format("ActiveEnter")).values()
    seconds = (max(map(int, started)) - min(map(int, stopped))) / 1e6
    log(f"{action}: {seconds:.1f} s, longest gap {load.longest_gap(began):.2f} s")
    return _Change(seconds, load.longest_gap(began), load.unanswered, len(failures))


def _change_by_hand(manual: ManualCluster, release: str, *, is_downgrade: bool) -> _Change:
    """Switch the members to the release in the folder `release`, while clients write.

    The followers go first. The raft leader transfers its leadership before it restarts.
    """
    os.sync()
    with (
        Load(manual.endpoints, manual.tls, rate=writers.GAP_RATE) as load,
        _failover_client(load) as failures,
    ):
        eventually(lambda: len(load.writes) > 100)
        began = time.monotonic()
        if is_downgrade and not downgrade.downgrade_storage(manual.client, f"{_OLD}.0", 300):
            raise TimeoutError("etcd did not downgrade its storage version")
        with stopwatch() as elapsed:
            leader = manual.leader()
            followers = [unit for unit in manual.addresses if unit != leader]
            for unit in followers:
                manual.switch_release(unit, release)
                time.sleep(rollout.SETTLE_TIME)
            manual.move_leader(followers[0])
            manual.switch_release(leader, release)
            seconds = elapsed()
        written = len(load.writes)
        eventually(lambda: len(load.writes) > written + 100)
    log(f"By hand: {seconds:.1f} s, longest gap {load.longest_gap(began):.2f} s")
    return _Change(seconds, load.longest_gap(began), load.unanswered, len(failures))


BENCHMARKS = (Benchmark("upgrade", "an etcd upgrade and downgrade under load", measure),)
