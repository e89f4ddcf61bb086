"""Record the size and the revision of the database over the last day, and estimate its growth.

A sample of a few seconds reveals a runaway client at once, but it misses nightly jobs and
compactions by clients. The keeper therefore also records the bytes in use every minute. It
records the revision with them, because etcd does not know when a revision was written.
"""

from __future__ import annotations

import contextlib
import pathlib
import statistics
from typing import NamedTuple

import msgspec

from machine import state_file
from machine.state_file import StateFile

FILE = StateFile(
    state_file.KEEPER_DIR / "sizes",
    state_file.TEXT,
    default="",
)
INTERVAL = 60.0  # seconds between measurements
_PERIOD = 86400  # seconds for which measurements are kept
_MIN_PERIOD = 3600  # seconds of measurements that a trend needs


class Trend(msgspec.Struct, frozen=True):
    """The database's used space grew by `rate` bytes per second over the last `seconds`."""

    rate: float
    seconds: float


class _Measurement(NamedTuple):
    """One line of the file. A revision of 0 is unknown."""

    at: int
    cluster_id: int
    in_use: int
    revision: int = 0


def record(
    cluster_id: int, in_use: int, now: float, path: pathlib.Path = FILE.path, *, revision: int = 0
) -> None:
    """Record how many bytes of the database are in use at the time `now`, and its revision.

    Earlier measurements are dropped if they are too old or were taken before a restore.
    """
    lines = [*_read(cluster_id, now, path), _Measurement(int(now), cluster_id, in_use, revision)]
    FILE.at(path).write("".join(" ".join(map(str, line)) + "\n" for line in lines))


def read_revisions(cluster_id: int, now: float, path: pathlib.Path) -> list[tuple[int, float]]:
    """Return the recorded revisions, each with the Unix time at which it was read, in order."""
    return sorted(
        (each.revision, each.at) for each in _read(cluster_id, now, path) if each.revision
    )


def estimate(cluster_id: int, now: float, path: pathlib.Path = FILE.path) -> Trend | None:
    """Return the database's growth rate, from a linear fit of its recorded sizes.

    Return None if the measurements span less than `_MIN_PERIOD` seconds.
    """
    sizes = _read(cluster_id, now, path)
    if not sizes or (seconds := sizes[-1].at - sizes[0].at) < _MIN_PERIOD:
        return None
    times = [each.at - sizes[0].at for each in sizes]
    amounts = [each.in_use for each in sizes]
    return Trend(statistics.linear_regression(times, amounts).slope, seconds)


def _read(cluster_id: int, now: float, path: pathlib.Path) -> list[_Measurement]:
    """Return the recent measurements of a cluster, or [] if the file is damaged."""
    with contextlib.suppress(ValueError, TypeError):
        lines = [
            _Measurement(*map(int, line.split())) for line in FILE.at(path).read().splitlines()
        ]
        return [
            each
            for each in lines
            if each.cluster_id == cluster_id and now - _PERIOD <= each.at <= now
        ]
    return []
