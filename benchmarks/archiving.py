"""The cost of the change archive: lag, CPU time and write latency.

Two clusters stand side by side, one with the archive and one without, and are written to in short
turns. A host's speed moves by more within a minute than the archive may cost: it is the same for
two turns that follow each other.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

import archives
import bucket

from backup.pitr import archive
from benchmarks import bench, steady, watching
from benchmarks.bench import Cluster, Figure, say
from machine import processes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import jubilant

PAIRS = 61  # of turns
_SURE = 23  # of so many, the ranks from each end between which their median lies (sign test)
TURN = 3.0  # seconds of writes
REST = 1.5  # seconds after a turn: what the archive still does for it is none of the next one's
LAG = 2.0  # seconds that a change may be late, where it goes up each second
SHARE = 0.15  # of one core
_PROGRAM = b"keeper.archiver"


def measure() -> Iterator[Figure]:
    """Three members at a thousand writes a second, which takes two cores whole."""
    return _compared(3, 1000)


def measure_unsaturated() -> Iterator[Figure]:
    """The same at a tenth of that."""
    return _compared(3, 100)


def measure_one_member() -> Iterator[Figure]:
    """One member: the one that is watched for the archive takes every write as well."""
    return _compared(1, 1000)


@dataclasses.dataclass
class _Side:
    """One of the two clusters, and what was written to it in each turn."""

    clients: steady.Clients
    turns: list[list[watching.Write]] = dataclasses.field(default_factory=list)

    @property
    def written(self) -> list[watching.Write]:
        return [write for turn in self.turns for write in turn]

    @property
    def p99(self) -> list[float]:
        return [watching.p99(turn) for turn in self.turns]


def _compared(units: int, rate: int) -> Iterator[Figure]:
    case = f"{units} member{'s' * (units > 1)} at {rate} writes a second"
    with _side_by_side(units) as (juju, machine, on, off):
        for side in (on, off):
            side.clients.write(rate, TURN)  # connections, and etcd's memory
            time.sleep(REST)
        say(f"{PAIRS} turns with the archive, and as many without")
        computed = watching.processor(_PROGRAM)
        for pair in range(PAIRS):
            for side in (off, on) if pair % 2 else (on, off):
                side.turns.append(side.clients.write(rate, TURN))
                time.sleep(REST)
        share = (watching.processor(_PROGRAM) - computed) / (PAIRS * TURN)
        late = _lags(on.written, _stored(juju, machine))
    yield Figure(f"p99 of the lag, {case}", statistics.quantiles(late, n=100)[98], LAG, 1)
    yield Figure(f"the archiver's share of a core, {case}", share, SHARE, 1, "cores")
    pairs = sorted(zip(on.p99, off.p99, strict=True), key=lambda pair: pair[0] / pair[1])
    low, high = (pairs[rank][0] / pairs[rank][1] for rank in (_SURE - 1, -_SURE))
    say(f"the median of such pairs lies between {low:.2f}x and {high:.2f}x, with 96 % confidence")
    name = f"p99 of a write with the archive against none, {case}"
    yield Figure(f"{name}, median pair of turns", *pairs[PAIRS // 2], 1.1, "ms")
    # No goal: the few turns in which the host stood still decide this one.
    whole = [watching.p99(side.written) for side in (on, off)]
    yield Figure(f"{name}, all turns together", whole[0], whole[1], unit="ms")


@contextlib.contextmanager
def _side_by_side(units: int) -> Iterator[tuple[jubilant.Juju, str, _Side, _Side]]:
    """A model, the machine of its bucket, and the clusters with the archive and without, at rest.

    The bucket's server shares the processors, which a store elsewhere does not: it gives way as
    the archiver does, and what it waits counts as the archive's lag.
    """
    config = {"archive-interval": "1s", "archive": True}
    with contextlib.ExitStack() as stack:
        archived, machine, address = stack.enter_context(bench.backed_up(units, config))
        juju = archived.juju
        juju.deploy(bench.charm(), "plain", num_units=units)
        bucket.use(juju, address, "plain")
        plain = Cluster(juju, "plain").wait_healthy(units, timeout=600)
        _lower_store(juju, machine)
        sides = []
        for cluster in (archived, plain):
            folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clients = stack.enter_context(contextlib.closing(steady.Clients(cluster, folder)))
            sides.append(_Side(clients))
        archives.goes_on(archived)
        os.sync()  # what was deployed goes to the disk now, and not in a turn
        yield juju, machine, sides[0], sides[1]


def _lower_store(juju: jubilant.Juju, machine: str) -> None:
    """Do for the bucket's server what `processes.give_way` does for the archiver."""
    juju.ssh(machine, "echo 10 | sudo tee /proc/$(pidof rclone)/autogroup || true")
    there = juju.ssh(machine, "readlink /proc/self/ns/pid").strip()
    for thread in pathlib.Path("/proc").glob("[0-9]*/task/*"):
        with contextlib.suppress(OSError):  # it has ended
            serves = (thread / "comm").read_text() == "rclone\n"
            if serves and os.readlink(thread / "ns/pid") == there:
                processes.lengthen_slice(int(thread.name))


def _stored(juju: jubilant.Juju, machine: str) -> dict[archive.Segment, float]:
    """When each segment was whole in the bucket, monotonic seconds.

    That is when its file changed last: all machines have one clock.
    """
    found = juju.ssh(machine, f"sudo find {bucket.FOLDER} -name '*.seg' -printf '%C@ %p\\n'")
    ahead = time.time() - time.monotonic()
    stored: dict[archive.Segment, float] = {}
    for line in found.splitlines():
        at, path = line.split()
        if segment := archive.Segment.parse("/".join(path.split("/")[-2:])):
            stored[segment] = float(at) - ahead
    return stored


def _lags(written: Sequence[watching.Write], stored: dict[archive.Segment, float]) -> list[float]:
    """Seconds after which each write was in the bucket; what never came counts for all of them."""
    end = time.monotonic()
    return [
        min((at for s, at in stored.items() if s.first <= write.revision <= s.last), default=end)
        - write.at
        for write in written
    ]
