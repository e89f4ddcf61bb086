"""Run the benchmarks: `python -m benchmarks [list | page | NAME...] [OPTION...]`.

Without names, all benchmarks run. `page` only generates the performance page again.
"""

import argparse
import dataclasses
import importlib
import os
import pathlib
import pkgutil
import sys
import traceback
from typing import TYPE_CHECKING

import benchmarks
from benchmarks.report import page, results
from benchmarks.support import shared_cluster
from benchmarks.support.figures import Benchmark, Figure, log
from benchmarks.support.shared_cluster import SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

DEFAULT_SIZES = (64, 1024)  # MiB
BENCHMARKS: tuple[Benchmark | SharedBenchmark, ...] = tuple(
    benchmark
    for module in pkgutil.iter_modules(benchmarks.__path__)
    if not module.ispkg and module.name != "__main__"
    for benchmark in importlib.import_module(f"benchmarks.{module.name}").BENCHMARKS
)


def select(words: Sequence[str]) -> list[Benchmark | SharedBenchmark]:
    """Return the benchmarks that `words` name, each once; all of them if there are no words.

    Raises:
        ValueError: a word is not a benchmark's name or group.
    """
    known = {each.name: [each] for each in BENCHMARKS}
    for each in BENCHMARKS:
        if group := _group_of(each):
            known.setdefault(group, []).append(each)
    if unknown := [word for word in words if word not in known]:
        raise ValueError(f"Unknown benchmark: {', '.join(unknown)}. Run `make bench BENCH=list`.")
    whole = [each for each in BENCHMARKS if not (isinstance(each, Benchmark) and each.partial)]
    return list(dict.fromkeys(each for word in words for each in known[word])) or whole


def _group_of(benchmark: Benchmark | SharedBenchmark) -> str:
    return benchmark.group if isinstance(benchmark, Benchmark) else ""


@dataclasses.dataclass
class Run:
    """One run of the benchmarks. A benchmark that fails does not stop the others.

    Attributes:
        sizes: the database sizes for the shared cluster, in MiB.
        store: the file in which to record the figures, or None.
        figures: the figures so far.
        failed: the names of the benchmarks that failed.
    """

    sizes: tuple[int, ...]
    store: pathlib.Path | None
    figures: list[Figure] = dataclasses.field(default_factory=list)
    failed: list[str] = dataclasses.field(default_factory=list)

    def run(self, selected: Sequence[Benchmark | SharedBenchmark]) -> None:
        """Run the benchmarks that share a cluster, size by size, and then the others."""
        if sharing := [each for each in selected if isinstance(each, SharedBenchmark)]:
            with shared_cluster.deploy(self.sizes) as shared:
                for size in self.sizes:
                    for each in sharing:
                        if size == self.sizes[0] or not each.once:
                            self._collect(each, _measure_at(each, shared, size))
        for each in selected:
            if isinstance(each, Benchmark):
                self._collect(each, each.measure())

    def _collect(self, benchmark: Benchmark | SharedBenchmark, figures: Iterator[Figure]) -> None:
        log(f"Running {benchmark.name}")
        measured: list[Figure] = []
        try:
            for figure in figures:
                log(figure.line())
                measured.append(figure)
        except Exception:
            traceback.print_exc()
            self.failed.append(benchmark.name)
        self.figures += measured
        wanted = self.store != results.FILE or benchmark.name in page.PUBLISHED
        if self.store and measured and wanted and benchmark.name not in self.failed:
            sized = isinstance(benchmark, SharedBenchmark) and self.sizes != DEFAULT_SIZES
            option = f" --sizes={','.join(map(str, self.sizes))}" if sized else ""
            command = f'make bench BENCH="{benchmark.name}{option}"'
            results.record(self.store, benchmark.name, command, measured)
            if self.store == results.FILE:
                page.write()


def _measure_at(
    benchmark: SharedBenchmark, shared: shared_cluster.SharedCluster, size: int
) -> Iterator[Figure]:
    shared.prepare(size)
    for figure in benchmark.measure(shared):
        yield dataclasses.replace(figure, size=size)


def _parse_sizes(text: str) -> tuple[int, ...]:
    words = [word.strip() for word in text.split(",")]
    if not all(word.isdecimal() and int(word) for word in words):
        raise argparse.ArgumentTypeError("give sizes in MiB, such as 64,1024")
    return tuple(sorted({int(word) for word in words}))


def _parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make bench")
    parser.add_argument("names", nargs="*", metavar="NAME", help="a benchmark, `list` or `page`")
    parser.add_argument(
        "--sizes", type=_parse_sizes, default=DEFAULT_SIZES, help="database sizes in MiB: 64,1024"
    )
    parser.add_argument("--charm", type=pathlib.Path, help="measure this charm file instead")
    parser.add_argument("--output", type=pathlib.Path, help="record the figures in this file")
    options = parser.parse_intermixed_args(words)
    if options.charm and not options.charm.is_file():
        parser.error(f"there is no charm {options.charm}")
    return options


def _choose_store(options: argparse.Namespace) -> pathlib.Path | None:
    """Return the file in which to record the figures, or None to only print them.

    The output file given on the command line comes first. Otherwise the manual's results file is
    used, but only if the machine is quiet and `$ETCD_CHARM` does not select another charm.
    """
    if options.output or os.environ.get("ETCD_CHARM"):
        return options.output
    if results.is_machine_quiet():
        return results.FILE
    log("This machine is busy, so the figures will be printed but not recorded")
    return None


def main(words: list[str]) -> int:
    """Run the benchmarks. Print each figure when it is measured, and all of them at the end."""
    options = _parse_arguments(words)
    if options.names == ["list"]:
        for each in BENCHMARKS:
            print(f"{each.name:<16}{_group_of(each):<9}{each.summary}")
        return 0
    if options.names == ["page"]:
        page.write()
        return 0
    try:
        selected = select(options.names)
    except ValueError as error:
        print(error)
        return 2
    if options.charm:
        os.environ["ETCD_CHARM"] = str(options.charm.resolve())
    run = Run(options.sizes, _choose_store(options))
    run.run(selected)
    print("\n" + "\n".join(figure.line() for figure in run.figures))
    if with_goal := [figure for figure in run.figures if figure.goal is not None]:
        print(f"\n{sum(figure.met for figure in with_goal)} of {len(with_goal)} goals met")
    if run.failed:
        print(f"Failed: {', '.join(dict.fromkeys(run.failed))}")
    return 1 if run.failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
