"""p, q, r: what an archive of changes costs: lag, a processor's time, the latency of writes."""

from __future__ import annotations

import concurrent.futures
import contextlib
import os
import pathlib
import shlex
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

import archives
import bucket

from backup import archive
from benchmarks import bench, watching
from benchmarks.bench import Cluster, Figure, say

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import jubilant

UNITS = 3
ROUNDS = 3  # one stall of the disk decides the p99 of its minute: the median counts
LOAD = "m"  # etcdctl's name for a thousand writes a second, for a minute
LAG = 2.0  # seconds that a change may be late, where it goes up each second
SHARE = 0.15  # of one core
_PROGRAM = b"keeper.archiver"
# Tells when each segment was first there: all machines have one monotonic clock.
_SEEN = """\
import pathlib, sys, time
seen, end = set(), time.monotonic() + float(sys.argv[2])
while time.monotonic() < end:
    for path in pathlib.Path(sys.argv[1]).rglob("*.seg"):
        if path not in seen:
            seen.add(path)
            print(time.monotonic(), "/".join(path.parts[-2:]))
    time.sleep(0.05)
"""
_ALONE = 30  # seconds in which one client writes
_LOOKS = 75  # seconds: the minute, and what comes late


def measure() -> Iterator[Figure]:
    """Three members under etcd's check: with it and the store they want more than two cores."""
    return _checked(UNITS, "three members")


def measure_one_member() -> Iterator[Figure]:
    """The same load on one member, which has two processors as each has on a machine of its own.

    The member that is watched for the archive takes every write as well.
    """
    return _checked(1, "one member")


def _checked(units: int, members: str) -> Iterator[Figure]:
    """With the archive and without in turn, while etcd's own check writes.

    Each minute has a new cluster: an archive that is turned on again has a gap, and would be
    measured together with the backup that closes it.
    """
    latency: dict[bool, list[float]] = {True: [], False: []}
    lags: list[float] = []
    shares: list[float] = []
    for _ in range(ROUNDS):
        for archived, taken in latency.items():
            written: list[watching.Write] = []
            with _deployed(units, archived) as (cluster, machine, writes):
                say(f"a minute {'with' if archived else 'without'} the archive")
                share, seen = _minute(cluster, machine, writes, written)
            taken.append(watching.p99(written))
            say(f"a write: {taken[-1]:.0f} ms at p99")
            if archived:
                late = _lags(written, seen)
                say(f"{share:.2f} cores for the archive; its lag: {_p99(late):.1f} s at p99")
                shares.append(share)
                lags += late
    yield Figure(f"p99 of the archive's lag, {members}", _p99(lags), LAG, 1)
    yield Figure(f"the archiver's share of a core, {members}", max(shares), SHARE, 1, "cores")
    on, off = (bench.median(latency[archived]) for archived in (True, False))
    yield Figure(f"p99 of a write with the archive against none, {members}", on, off, 1.1, "ms")


def measure_unsaturated() -> Iterator[Figure]:
    """The latency once more, while one client writes as fast as it is answered, and pauses 5 ms.

    Etcd's check takes all of two processors that members, clients and store share.
    """
    latency: dict[bool, list[float]] = {True: [], False: []}
    for _ in range(ROUNDS):
        for archived, taken in latency.items():
            written: list[watching.Write] = []
            with _deployed(UNITS, archived) as (_, _, writes), writes.timed(written):
                time.sleep(_ALONE)
            taken.append(watching.p99(written))
            rate, way = len(written) / _ALONE, "with" if archived else "without"
            say(f"{rate:.0f} writes a second {way} the archive: {taken[-1]:.1f} ms at p99")
    on, off = (bench.median(latency[archived]) for archived in (True, False))
    yield Figure("p99 of one client's write with the archive, against without", on, off, 1.1, "ms")


def _p99(seconds: Sequence[float]) -> float:
    return statistics.quantiles(seconds, n=100)[98]


@contextlib.contextmanager
def _deployed(units: int, archived: bool) -> Iterator[tuple[Cluster, str, watching.Writes]]:
    """A cluster at rest, the machine of its bucket, and a client.

    The bucket's server shares the processors, which a store elsewhere does not: it goes first, or
    its waiting would be the archive's lag.
    """
    config = {"archive-interval": "1s", "archive": archived}
    with (
        bench.backed_up(units, config) as (cluster, machine, _),
        tempfile.TemporaryDirectory() as folder,
    ):
        cluster.juju.ssh(machine, "sudo renice --priority -10 --pid $(pidof rclone)")
        writes = watching.Writes(cluster, pathlib.Path(folder))
        if archived:
            archives.goes_on(cluster)
        os.sync()  # what was deployed goes to the disk now, and not in the minute
        yield cluster, machine, writes


def _minute(
    cluster: Cluster, machine: str, writes: watching.Writes, written: list[watching.Write]
) -> tuple[float, dict[archive.Segment, float]]:
    """The archiver's share of a core while etcd's check writes, and when segments came."""
    endpoints = ",".join(
        f"https://{unit.public_address}:2379" for unit in cluster.units().values()
    )
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        looks = pool.submit(_segments, cluster.juju, machine)
        computed = watching.processor(_PROGRAM)
        with writes.timed(written), bench.stopwatch() as seconds:
            lines = "tr '\\r' '\\n' | grep -E '^(PASS|FAIL)'"  # and none of its progress
            check = f"check perf --load={LOAD} 2>&1 | {lines}"
            told = cluster.etcdctl(cluster.leader(), check, endpoints=endpoints)
            share = (watching.processor(_PROGRAM) - computed) / seconds()
        say("; ".join(told.split("\n")).strip("; "))
        return share, looks.result()


def _segments(juju: jubilant.Juju, machine: str) -> dict[archive.Segment, float]:
    """When each segment was in the bucket first, monotonic seconds."""
    look = f"sudo python3 -c {shlex.quote(_SEEN)} {bucket.FOLDER} {_LOOKS}"
    seen: dict[archive.Segment, float] = {}
    for line in juju.ssh(machine, look).splitlines():
        at, name = line.split()
        if segment := archive.Segment.read(name):
            seen[segment] = float(at)
    return seen


def _lags(written: Sequence[watching.Write], seen: dict[archive.Segment, float]) -> list[float]:
    """Seconds after which each write was in the bucket; what never came counts for all of them."""
    end = time.monotonic()
    return [
        min((at for s, at in seen.items() if s.first <= write.revision <= s.last), default=end)
        - write.at
        for write in written
    ]
