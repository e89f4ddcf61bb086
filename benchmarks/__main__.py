"""Run the benchmarks: `python -m benchmarks [list | NAME...] [--charm FILE]`.

Without names, all benchmarks run. Each one deploys what it needs.
"""

from __future__ import annotations

import argparse
import pathlib
import sys
from typing import TYPE_CHECKING, NamedTuple

from benchmarks import (
    archiving,
    backing_up,
    bench,
    defragmenting,
    dispatching,
    founding,
    gaps,
    hooks,
    joining,
    minijuju_speed,
    moments,
    restoring,
    returning,
    rotating,
    upgrading,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence


class Benchmark(NamedTuple):
    """One benchmark.

    Attributes:
        name: selects it on the command line.
        letters: each of these selects it too.
        measure: runs it.
        summary: what it measures, for `list`.
    """

    name: str
    letters: str
    measure: Callable[[], Iterator[bench.Figure]]
    summary: str


BENCHMARKS = (
    Benchmark("deploy", "a", founding.measure, "deploying three units"),
    Benchmark("update-status", "b", dispatching.measure, "one update-status hook"),
    Benchmark("restore", "cd", restoring.measure, "a restore from a file: time and memory"),
    Benchmark("add-unit", "e", joining.measure, "adding one member"),
    Benchmark("write-gaps", "f", gaps.measure, "time without writes in a restart or removal"),
    Benchmark("defrag", "", defragmenting.measure, "failed requests in a defragmentation"),
    Benchmark("hook-count", "g", hooks.measure, "hooks that run in growing to nine units"),
    Benchmark("backup", "h", backing_up.measure, "a backup: time, memory and write latency"),
    Benchmark("restore-s3", "ij", returning.measure, "a restore from S3, and total loss"),
    Benchmark("minijuju", "kl", minijuju_speed.measure, "a hook tool call and a machine start"),
    Benchmark("point-in-time", "m", moments.measure, "building a snapshot for one revision"),
    Benchmark("rotate-ca", "n", rotating.measure, "certificate renewal and CA rotation"),
    Benchmark("upgrade", "o", upgrading.measure, "an etcd upgrade and downgrade under load"),
    Benchmark("archive", "p", archiving.measure, "the archive at 1,000 writes a second"),
    Benchmark(
        "archive-light", "q", archiving.measure_unsaturated, "the archive at 100 writes a second"
    ),
    Benchmark(
        "archive-single", "r", archiving.measure_one_member, "the archive of a single member"
    ),
)


def select(words: Sequence[str]) -> list[Benchmark]:
    """Return the benchmarks that `words` name, each once; all of them if there are no words.

    Raises:
        ValueError: a word is neither the name nor a letter of a benchmark.
    """
    known = {key: each for each in BENCHMARKS for key in (each.name, *each.letters)}
    if unknown := [word for word in words if word not in known]:
        raise ValueError(f"Unknown benchmark: {', '.join(unknown)}. Run `make bench BENCH=list`.")
    return list(dict.fromkeys(known[word] for word in words)) or list(BENCHMARKS)


def main(words: list[str]) -> int:
    """Run the benchmarks. Print each figure when it is measured, and all of them at the end."""
    parser = argparse.ArgumentParser(prog="make bench")
    parser.add_argument("names", nargs="*", metavar="NAME", help="a benchmark, or `list`")
    parser.add_argument("--charm", type=pathlib.Path, help="measure this charm file instead")
    options = parser.parse_args(words)
    if options.names == ["list"]:
        for each in BENCHMARKS:
            print(f"{each.name:<16}{', '.join(each.letters):<6}{each.summary}")
        return 0
    try:
        selected = select(options.names)
    except ValueError as error:
        print(error)
        return 2
    if options.charm and not options.charm.is_file():
        parser.error(f"there is no charm {options.charm}")
    if options.charm:
        bench.use(options.charm)
    figures: list[bench.Figure] = []
    for benchmark in selected:
        for figure in benchmark.measure():
            bench.say(figure.line())
            figures.append(figure)
    print("\n" + "\n".join(figure.line() for figure in figures))
    promised = [figure for figure in figures if figure.goal is not None]
    if promised:
        print(f"\n{sum(figure.met for figure in promised)} of {len(promised)} goals met")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
