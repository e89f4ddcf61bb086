"""The cost of the change archive: lag, CPU time and write latency.

Two clusters run side by side, one with the archive and one without. They are written to in short,
alternating rounds, because the host's speed varies more within a minute than the archive may cost.
"""

import contextlib
import dataclasses
import functools
import glob
import math
import os
import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

import archives
import bucket
from cluster_under_test import ETCDCTL, Cluster

from backup.pitr import archive
from benchmarks.support import deployment, process_usage, writers
from benchmarks.support.figures import Benchmark, Figure, log
from benchmarks.support.steady_load import SteadyLoad
from machine import processes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import jubilant

    from benchmarks.support.writers import Write

_ROUND = 3.0  # seconds of writes
_REST = 1.5  # seconds after a round, in which the archive catches up
_LAG_LIMIT = 2.0  # seconds, at an archive interval of one second
_CPU_LIMIT = 0.15  # cores


@dataclasses.dataclass
class _Side:
    """One of the two clusters, and the writes of each round."""

    cluster: Cluster
    load: SteadyLoad
    rounds: list[list[Write]] = dataclasses.field(default_factory=list)

    @property
    def writes(self) -> list[Write]:
        return [write for writes in self.rounds for write in writes]


def measure(units: int, rate: int, pairs: int = 61, *, watch: bool = False) -> Iterator[Figure]:
    """Compare a cluster that has the archive with one that does not.

    Args:
        units: the number of members in each cluster.
        rate: writes per second.
        pairs: the number of rounds for each cluster.
        watch: attach a watch of all keys to the cluster without the archive.
    """
    case = f"{units} member{'s' * (units > 1)} at {rate:,} writes per second"
    with _deploy_both(units) as (bucket_machine, archived, plain):
        watcher = _attach_watch(plain.cluster) if watch else ""
        for side in (archived, plain):
            side.load.write(rate, _ROUND)  # Warm up the connections and etcd's memory.
            time.sleep(_REST)
        log(f"Writing {pairs} rounds to each cluster")
        archiver = process_usage.ProcessTable(process_usage.ARCHIVER)
        cpu_before = archiver.cpu_seconds()
        for pair in range(pairs):
            for side in (plain, archived) if pair % 2 else (archived, plain):
                side.rounds.append(side.load.write(rate, _ROUND))
                time.sleep(_REST)
        cores = (archiver.cpu_seconds() - cpu_before) / (pairs * _ROUND)
        lags = _lags(archived.writes, _upload_times(archived.cluster.juju, bucket_machine))
        if watcher:  # Fail if the watch has ended early.
            plain.cluster.shell(watcher, "systemctl is-active bare-watch")
    lag = statistics.quantiles(lags, n=100)[98]
    yield Figure(f"Archive lag (p99), {case}", lag, _LAG_LIMIT, 1, against="limit")
    yield Figure(f"CPU of the archiver, {case}", cores, _CPU_LIMIT, 1, "cores", "limit")
    latencies = sorted(
        zip(map(writers.p99, archived.rounds), map(writers.p99, plain.rounds), strict=True),
        key=lambda pair: pair[0] / pair[1],
    )
    rank = _confidence_rank(pairs)
    low, high = (latencies[n][0] / latencies[n][1] for n in (rank, -1 - rank))
    log(f"With 95% confidence, the median ratio is between {low:.2f} and {high:.2f}")
    name = f"Write latency (p99) with the archive, {case}"
    against = "with a bare watch" if watch else "without the archive"
    yield Figure(
        f"{name}, median round", *latencies[pairs // 2], 1.1 if watch else None, "ms", against
    )
    # The p99 over all rounds has no goal, because it depends on the few rounds in which the host
    # stalled.
    overall = writers.p99(archived.writes), writers.p99(plain.writes)
    yield Figure(f"{name}, all rounds", *overall, unit="ms", against=against)


def _confidence_rank(count: int) -> int:
    """Return the index of the lower bound of a 95% confidence interval for the median.

    The index is into `count` sorted samples, and comes from the sign test. The upper bound is
    equally far from the other end.
    """
    tails = (sum(math.comb(count, n) for n in range(rank + 1)) for rank in range(count // 2))
    return max(sum(2 * tail / 2**count <= 0.05 for tail in tails) - 1, 0)


@contextlib.contextmanager
def _deploy_both(units: int) -> Iterator[tuple[str, _Side, _Side]]:
    """Yield the bucket's machine, the cluster with the archive, and the cluster without it."""
    config = {"archive-interval": "1s", "archive": True}
    with contextlib.ExitStack() as stack:
        archived, machine, address = stack.enter_context(
            deployment.deploy_with_bucket(units, config)
        )
        juju = archived.juju
        juju.deploy(deployment.charm_file(), "plain", num_units=units, config={"archive": False})
        bucket.use(juju, address, "plain")
        plain = Cluster(juju, "plain").wait_healthy(units, timeout=deployment.TIMEOUT)
        _lower_priority_of_bucket(juju, machine)
        sides = []
        for cluster in (archived, plain):
            folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            load = SteadyLoad(cluster.endpoints(), deployment.client_certificate(cluster, folder))
            sides.append(_Side(cluster, stack.enter_context(contextlib.closing(load))))
        archives.goes_on(archived)
        os.sync()  # Otherwise the deployed files would be flushed during a round.
        yield machine, sides[0], sides[1]


def _attach_watch(cluster: Cluster) -> str:
    """Watch all keys on a follower, at the archiver's priority. Return the follower's unit."""
    leader = cluster.raft_leader()
    unit = next((name for name in cluster.units() if name != leader), leader)
    cluster.shell(
        unit,
        "systemd-run --quiet --unit=bare-watch -p Nice=10 -p CPUWeight=20 -p StandardOutput=null "
        f"env {ETCDCTL} --endpoints=https://127.0.0.1:2379 --write-out=protobuf watch --prefix ''",
    )
    return unit


def _lower_priority_of_bucket(juju: jubilant.Juju, machine: str) -> None:
    """Run the S3 server at the archiver's low priority, so that it does not slow down etcd.

    A real S3 server would not share etcd's cores. The time that this server waits for a core
    counts as archive lag.
    """
    juju.ssh(machine, "echo 10 | sudo tee /proc/$(pidof rclone)/autogroup || true")
    namespace = juju.ssh(machine, "readlink /proc/self/ns/pid").strip()
    # Unlike Path.glob, glob.glob does not raise if a process exits during the search.
    for thread in map(pathlib.Path, glob.glob("/proc/[0-9]*/task/*")):
        with contextlib.suppress(OSError):  # it has exited
            is_rclone = (thread / "comm").read_text() == "rclone\n"
            if is_rclone and os.readlink(thread / "ns/pid") == namespace:
                processes.lengthen_slice(int(thread.name))


def _upload_times(juju: jubilant.Juju, machine: str) -> dict[archive.Segment, float]:
    """Return when each archive segment finished uploading, in monotonic seconds.

    This is the time at which the segment's file in the bucket last changed. Times from different
    machines are comparable, because all machines use the host's clock.
    """
    found = juju.ssh(machine, f"sudo find {bucket.FOLDER} -name '*.seg' -printf '%C@ %p\\n'")
    offset = time.time() - time.monotonic()
    uploaded: dict[archive.Segment, float] = {}
    for line in found.splitlines():
        changed_at, path = line.split()
        if segment := archive.Segment.parse("/".join(path.split("/")[-2:])):
            uploaded[segment] = float(changed_at) - offset
    return uploaded


def _lags(writes: Sequence[Write], uploaded: dict[archive.Segment, float]) -> list[float]:
    """Return the seconds until each write was in the bucket, or until now if it is missing."""
    now = time.monotonic()
    return [
        min((at for s, at in uploaded.items() if s.first <= write.revision <= s.last), default=now)
        - write.at
        for write in writes
    ]


BENCHMARKS = (
    Benchmark(
        "archive-watch",
        "the archive at 1,000 writes a second, against a bare watch",
        functools.partial(measure, 3, 1000, 15, watch=True),
    ),
    Benchmark(
        "archive", "the archive at 1,000 writes a second", functools.partial(measure, 3, 1000)
    ),
    Benchmark(
        "archive-light",
        "the archive at 100 writes a second",
        functools.partial(measure, 3, 100),
    ),
    Benchmark(
        "archive-single",
        "the archive of a single member",
        functools.partial(measure, 1, 1000),
    ),
)
