"""The share of the write throughput that idle keepers take."""

import statistics
import time
from typing import TYPE_CHECKING

from benchmarks.support import go_client, shared_cluster
from benchmarks.support.figures import Benchmark, Figure, log

if TYPE_CHECKING:
    from collections.abc import Iterator

    from benchmarks.support.shared_cluster import SharedCluster

_PAIRS = 10
_ROUND = 10  # seconds; a multiple of the intervals of the keeper's frequent tasks
_GOAL = 0.97  # the least share of the throughput that idle keepers must leave
_CATCH_UP = 1.0  # seconds in which a thawed keeper runs its overdue tasks


def measure_pairs(shared: SharedCluster) -> Figure:
    """Write at full speed, with frozen and with idle keepers in turn.

    The keepers are frozen rather than stopped, because a keeper that has just started is not idle.
    Every second pair has the opposite order, which cancels a steady drift.
    """
    urls, last = shared.cluster.endpoints(), "CONT"
    rates: dict[str, list[float]] = {"STOP": [], "CONT": []}
    go_client.measure_write_rate(urls, shared.tls, _ROUND)  # The first round creates the keys.
    for signal in ("CONT", "STOP", "STOP", "CONT") * (_PAIRS // 2):
        if signal != last:
            shared.cluster.everywhere(f"systemctl kill --kill-whom=main -s {signal} etcd-keeper")
            time.sleep(_CATCH_UP)
        rates[signal].append(go_client.measure_write_rate(urls, shared.tls, _ROUND))
        last = signal
    shares = [idle / frozen for idle, frozen in zip(rates["CONT"], rates["STOP"], strict=True)]
    log(f"Throughput with idle keepers: {' '.join(f'{each:.2f}x' for each in sorted(shares))}")
    frozen = 1e6 / statistics.median(rates["STOP"])
    idle = frozen / statistics.median(shares)
    name = "Time for 1,000 writes at full speed, with idle keepers"
    return Figure(name, idle, frozen, round(1 / _GOAL, 3), "ms", "frozen keepers")


def measure() -> Iterator[Figure]:
    """Measure a new cluster, with scheduled backups and the archive off."""
    go_client.build()
    with shared_cluster.deploy(()) as shared:
        yield measure_pairs(shared)


BENCHMARKS = (
    Benchmark("idle-keepers", "write throughput with idle keepers", measure, group="clients"),
)
