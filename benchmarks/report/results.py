"""The data file with the latest figures. A run replaces only the figures that it measured."""

import dataclasses
import datetime
import json
import os
import pathlib
import re
import time
from typing import TYPE_CHECKING

from benchmarks import ROOT
from benchmarks.support import process_usage
from benchmarks.support.figures import GROWTH, Figure

if TYPE_CHECKING:
    from collections.abc import Sequence

FILE = ROOT / "benchmarks" / "results.json"
_MAX_BUSY_CORES = 0.25
_QUIET_SAMPLE = 3.0  # seconds


@dataclasses.dataclass(frozen=True)
class Result:
    """A figure, and how it was measured.

    Attributes:
        benchmark: the benchmark's name.
        command: the command that measures it again.
        hardware: a description of the host.
        date: the day of the measurement, such as `2026-12-28`.
        figure: the figure.
    """

    benchmark: str
    command: str
    hardware: str
    date: str
    figure: Figure


def load(path: pathlib.Path) -> list[Result]:
    """Return the recorded results, or none if the file does not exist."""
    stored = json.loads(path.read_text()) if path.exists() else []
    return [Result(**{**each, "figure": Figure(**each["figure"])}) for each in stored]


def record(path: pathlib.Path, benchmark: str, command: str, figures: Sequence[Figure]) -> None:
    """Save `figures` as a benchmark's results in the file `path`.

    They replace that benchmark's earlier results for the same database sizes, and any result with
    the same title or about its growth. All other results are kept.
    """
    sizes = {figure.size for figure in figures}
    kept = [r for r in load(path) if r.benchmark != benchmark or r.figure.size not in sizes]
    titles = {prefix + figure.title for figure in figures for prefix in ("", GROWTH)}
    kept = [result for result in kept if result.figure.title not in titles]
    today = datetime.datetime.now(datetime.UTC).date().isoformat()
    new = [Result(benchmark, command, describe_hardware(), today, figure) for figure in figures]
    ordered = sorted([*kept, *new], key=lambda result: (result.benchmark, result.figure.size))
    write_file(path, json.dumps(list(map(dataclasses.asdict, ordered)), indent=1) + "\n")


def write_file(path: pathlib.Path, text: str) -> None:
    """Write a file. If root creates it, give it to the owner of its folder."""
    path.write_text(text)
    if os.geteuid() == 0:
        folder = path.parent.stat()
        os.chown(path, folder.st_uid, folder.st_gid)


def describe_hardware() -> str:
    """Return the host's processor, number of cores and memory."""
    model = re.search(r"^model name\s*: (.+)$", pathlib.Path("/proc/cpuinfo").read_text(), re.M)
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1024**3
    name = " ".join(model[1].split()) if model else os.uname().machine
    return f"{len(os.sched_getaffinity(0))} cores of {name}, {memory:.0f} GiB of memory"


def is_machine_quiet() -> bool:
    """Return whether other programs use almost no CPU time now."""
    before = process_usage.host_cpu_seconds()
    time.sleep(_QUIET_SAMPLE)
    return (process_usage.host_cpu_seconds() - before) / _QUIET_SAMPLE <= _MAX_BUSY_CORES
