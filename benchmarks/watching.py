"""What is looked at while something is measured: a client's writes, a program's processes."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
import statistics
import threading
import time
from typing import TYPE_CHECKING

from benchmarks import bench
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from benchmarks.bench import Cluster


@dataclasses.dataclass(frozen=True)
class Write:
    """A write that etcd acknowledged.

    Attributes:
        revision: of the store, which it made.
        at: when that was known, monotonic seconds.
        took: seconds until then.
    """

    revision: int
    at: float
    took: float


def p99(writes: Sequence[Write]) -> float:
    """Milliseconds that all but one of a hundred took at most."""
    return statistics.quantiles([write.took for write in writes], n=100)[98] * 1000


class Writes:
    """One client that writes a kilobyte at a time."""

    def __init__(self, cluster: Cluster, folder: pathlib.Path) -> None:
        where = next(cluster.credentials(folder).rglob("ca.crt")).parent
        urls = [f"https://{unit.public_address}:2379" for unit in cluster.units().values()]
        self._online = Client(urls, bench.tls(where), timeout=60)

    @contextlib.contextmanager
    def timed(self, into: list[Write]) -> Iterator[None]:
        """Write all the while."""
        ended = threading.Event()
        value = os.urandom(1024)

        def write() -> None:
            while not ended.wait(0.005):
                began = time.monotonic()
                revision = self._online.put("bench/written", value)
                now = time.monotonic()
                into.append(Write(revision, now, now - began))

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


def family(program: bytes) -> tuple[int, list[int]]:
    """How many Python processes here run `program`, and they with all their children."""
    parents: dict[int, int] = {}
    roots: set[int] = set()
    for entry in pathlib.Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError, IndexError):
                words = (entry / "cmdline").read_bytes().split(b"\0")
                stat = (entry / "stat").read_text().rpartition(")")[2].split()
                parents[int(entry.name)] = int(stat[1])
                if b"python" in words[0] and program in words:
                    roots.add(int(entry.name))

    def ours(pid: int) -> bool:
        while pid in parents and pid not in roots:
            pid = parents[pid]
        return pid in roots

    return len(roots), [pid for pid in parents if ours(pid)]


def processor(program: bytes) -> float:
    """Seconds that the processes of `program` have computed, ended children included."""
    ticks = 0
    for pid in family(program)[1]:
        with contextlib.suppress(OSError):
            stat = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, stat[11:15]))  # proc(5): utime, stime, and those of children
    return ticks / os.sysconf("SC_CLK_TCK")
