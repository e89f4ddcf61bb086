"""Record the size of the database over the last day, and estimate its growth from that.

A sample of a few seconds reveals a runaway client at once, but it misses nightly jobs and
compactions by clients. The keeper therefore also records the bytes in use every ten minutes.
"""

from __future__ import annotations

import contextlib
import pathlib
import statistics

import msgspec

from machine import state_file
from machine.state_file import StateFile

FILE = StateFile(
    state_file.KEEPER_DIR / "sizes",
    state_file.TEXT,
    about="One line for each measurement of the database: the Unix time, the cluster ID and the "
    "bytes in use.",
    if_lost="Growth is not forecast until there are enough new measurements.",
    default="",
)
INTERVAL = 600.0  # seconds between measurements
_PERIOD = 86400  # seconds for which measurements are kept
_MIN_PERIOD = 3600  # seconds of measurements that a trend needs


class Trend(msgspec.Struct, frozen=True):
    """The database's used space grew by `rate` bytes per second over the last `seconds`."""

    rate: float
    seconds: float


def record(cluster_id: int, in_use: int, now: float, path: pathlib.Path = FILE.path) -> None:
    """Record how many bytes of the database are in use at the time `now`.

    Earlier measurements are dropped if they are too old or were taken before a restore.

    Raises:
        OSError: the file cannot be written.
    """
    sizes = [*_read(cluster_id, now, path), (int(now), in_use)]
    FILE.at(path).write("".join(f"{at} {cluster_id} {size}\n" for at, size in sizes))


def estimate(cluster_id: int, now: float, path: pathlib.Path = FILE.path) -> Trend | None:
    """Return the database's growth rate, from a linear fit of its recorded sizes.

    Return None if the measurements span less than `_MIN_PERIOD` seconds.
    """
    sizes = _read(cluster_id, now, path)
    if not sizes or (seconds := sizes[-1][0] - sizes[0][0]) < _MIN_PERIOD:
        return None
    times = [at - sizes[0][0] for at, _ in sizes]
    amounts = [size for _, size in sizes]
    return Trend(statistics.linear_regression(times, amounts).slope, seconds)


def _read(cluster_id: int, now: float, path: pathlib.Path) -> list[tuple[int, int]]:
    """Return the time and the size of each recent measurement, or [] if the file is damaged."""
    with contextlib.suppress(ValueError):
        lines = [map(int, line.split()) for line in FILE.at(path).read().splitlines()]
        return [
            (at, size)
            for at, cluster, size in lines
            if cluster == cluster_id and now - _PERIOD <= at <= now
        ]
    return []
