"""Run `make test-all`: run each suite that has not passed on this source, and print a table.

Finished suites are recorded in the repository (`evidence`). The progress within a suite is in
build/test-all: `run.json` says what is being tested, and each suite has a journal, a log and a
file of tracebacks. Neither depends on the path of the checkout.

`juju_tests` runs another `Plan` in the same way.
"""

import argparse
import contextlib
import dataclasses
import datetime
import fcntl
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence

import checkout
import evidence
import journal
import sampling
import suite

TARGETS = (
    *("lint", "unit", "histories", "functional", "clouds", "releases", "etcd-tests"),
    *("dist-check", "core-awkward", "core-package", "core-26-04", "integration", "juju-four"),
    *("faults", "proof"),
)
"""The make targets to run. `core` is part of `integration`."""
SINGLE_CHECKS = ("lint",)
"""The targets that write no journal themselves. Each counts as one test."""
SAMPLED = ("faults", "proof")
SETTINGS = (
    *("PYTEST", "PYTEST_ADDOPTS", "CHECK", "PROOF", "SEED", "EXHAUSTIVE", "EXPLORE", "MOMENTS"),
    *("FUZZ_SECONDS", "FUZZ_SEED", "JUJU_BINARY", "JUJU_AGENT_VERSION", "MINIJUJU_AWKWARD"),
    *("ETCD_CHARM", "ETCD_RELEASES", "ETCD_SOURCE"),
)
"""The variables that change what is tested. Results are valid only for the same values."""
PROGRESS_INTERVAL = 30
"""Seconds between two checks of a running suite's progress."""
_SUPERVISE = """
{
    trap '' INT
    read -r
    kill -INT 0
    for _ in {1..300}; do kill -0 $$ 2>/dev/null && sleep 0.1; done
    kill -KILL 0
} <&0 &
exec "$@" </dev/null
"""
"""Runs a command, and stops its process group when standard input is closed.

That also happens if this script is killed. The command gets 30 seconds to tear down its fixtures.
"""


@dataclasses.dataclass(frozen=True)
class Plan:
    """The suites of a long run, and where their results go.

    Attributes:
        target: the make target that starts the run.
        name: the run's folder in build/.
        results: the file of results, relative to the checkout.
        command: runs the suite whose name is appended.
        arguments: follow that name.
        subject: what is tested besides the source. Results are valid only for the same subject.
        env: additional environment variables of the suites.
    """

    suites: Sequence[str]
    target: str = "test-all"
    name: str = "test-all"
    results: str = "tests/test-all.txt"
    command: Sequence[str] = ("make", "--no-print-directory")
    arguments: Sequence[str] = ()
    subject: Sequence[str] = ()
    env: Mapping[str, str] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Run:
    """The contents of `run.json`.

    Attributes:
        seed: selects the faults.
        sources: maps each tested source, as its hash and the settings, to its commit. There are
            several after `KEEP=1`, or if the files changed while the tests ran.
    """

    seed: int
    sources: dict[str, str]


class Runner:
    """Runs the suites of a plan in a checkout, and keeps their results."""

    def __init__(self, root: pathlib.Path, plan: Plan, lock: int) -> None:
        self._root, self._plan, self._lock = root, plan, lock
        self._folder, self._results = root / "build" / plan.name, root / plan.results
        self._run = self._load()
        self._record_source()

    def run(self, target: str) -> None:
        """Run a target unless it has passed."""
        record, log = self.open_journal(target), self._folder / f"{target}.log"
        if self.summarize(target).result == "passed":
            print(f"== {target}: already passed", flush=True)
            return
        print(f"== {target} (log: {log.relative_to(self._root)})", flush=True)
        record.record_time(0, None)
        record.record_source(self._describe_source(target))
        if target in SINGLE_CHECKS:
            record.plan([target])
        env = {**os.environ, **self._plan.env}
        env |= {journal.VARIABLE: str(record.path), "SEED": str(self._run.seed)}
        command = [*self._plan.command, target, *self._plan.arguments]
        with log.open("w") as output:
            process = subprocess.Popen(
                ["bash", "-c", _SUPERVISE, "bash", *command],
                cwd=self._root,
                env=env,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
                pass_fds=[self._lock],  # The next run must wait until these processes are gone.
            )
        try:
            _follow(target, process, record)
        finally:
            process.communicate()  # Closes its standard input, and waits.
            self._record_source()
            record.record_source(self._describe_source(target))
        if process.returncode and not record.read().select("failed"):
            record.save_failure(target, log.read_text(errors="replace")[-20_000:])
            record.record(target, "failed")
        elif target in SINGLE_CHECKS:
            record.record(target, "passed")
        evidence.write(self._results, self._plan.target, self._plan.suites, self.summarize(target))

    def summarize(self, target: str) -> evidence.Row:
        """Return a target's row from its journal, or else its committed row if that counts."""
        record, row = self.open_journal(target), evidence.read(self._results).get(target)
        if row and not record.path.exists():
            same = all(f"(source {self._identify()})" in each for each in row.tested)
            if same or os.environ.get("KEEP") == "1":
                return row
        return evidence.summarize(target, record.read())

    def open_journal(self, target: str) -> journal.Journal:
        """Return the journal of a target."""
        return journal.Journal(self._folder / f"{target}.jsonl")

    def describe(self) -> str:
        """Return the tested commits and the choice of faults."""
        lines = [f"commit {commit} (source {key})" for key, commit in self._run.sources.items()]
        if len(lines) > 1:
            lines.insert(0, "WARNING These results are from more than one source:")
        if set(SAMPLED) & set(self._plan.suites):
            lines.append(sampling.describe(self._run.seed))
        return "\n".join(lines)

    def report(self) -> None:
        """Print the table of results."""
        table = evidence.render(map(self.summarize, self._plan.suites))
        print(f"\n{self.describe()}\n{table}", flush=True)

    def _describe_source(self, target: str) -> str:
        faults = f", {sampling.describe(self._run.seed)}" if target in SAMPLED else ""
        if target in suite.SUITES and suite.SUITES[target].awkward:
            faults = f", SEED={self._run.seed}"
        return f"{checkout.describe_commit(self._root)} (source {self._identify()}){faults}"

    def _identify(self) -> str:
        settings = [f"{name}={os.environ[name]}" for name in SETTINGS if os.environ.get(name)]
        return ", ".join([checkout.hash_source(self._root), *self._plan.subject, *settings])

    def _load(self) -> Run:
        """Return the run to continue, or move its results aside and return a new run."""
        seed = sampling.read_seed(self._root)
        with contextlib.suppress(FileNotFoundError, ValueError, TypeError):
            run = Run(**json.loads((self._folder / "run.json").read_text()))
            if list(run.sources) == [self._identify()] or os.environ.get("KEEP") == "1":
                return Run(seed, run.sources) if os.environ.get("SEED") else run
        if self._folder.exists():
            previous = self._folder.with_name(f"{self._plan.name}.previous")
            shutil.rmtree(previous, ignore_errors=True)
            self._folder.rename(previous)
            print(f"The source or the setup differs. Moved the earlier results to {previous}.")
        self._folder.mkdir()
        return Run(seed, {})

    def _record_source(self) -> None:
        self._run.sources[self._identify()] = checkout.describe_commit(self._root)
        part = self._folder / "run.part"
        part.write_text(json.dumps(dataclasses.asdict(self._run)))
        part.replace(self._folder / "run.json")


def _follow(target: str, process: subprocess.Popen[bytes], record: journal.Journal) -> None:
    """Print a suite's progress and record its time, until it exits."""
    shown: dict[str, str] = {}
    while process.returncode is None:
        started = time.monotonic()
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(PROGRESS_INTERVAL)
        finally:
            record.record_time(time.monotonic() - started, process.returncode)
        results = record.read()
        if target in SINGLE_CHECKS or results.outcomes == shown:
            continue
        for test in results.select("failed"):
            if shown.get(test) != "failed":
                print(f"FAILED {test} (see {record.failures.name})")
        counts = ", ".join(
            f"{len(results.select(outcome))} {outcome}" for outcome in evidence.OUTCOMES
        )
        print(f"{target} {_format_time(results.seconds)}: {counts}", flush=True)
        shown = results.outcomes


def _format_time(seconds: float) -> str:
    return str(datetime.timedelta(seconds=round(seconds)))


def _interrupt(*_: object) -> None:
    """Raise `KeyboardInterrupt` only once, because make and sudo may repeat a signal."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def main(root: pathlib.Path, plan: Plan, remove_machines: Callable[[], bool]) -> int:
    """Run the suites that `SUITES` names, or all. Return 0 if they have all passed."""
    targets = plan.suites
    chosen = os.environ.get("SUITES", "").split() or targets
    if unknown := set(chosen) - set(targets):
        raise SystemExit(f"ERROR Unknown suite {min(unknown)}. Choose from: {' '.join(targets)}")
    (root / "build").mkdir(exist_ok=True)
    with (root / "build" / f"{plan.target}.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"Waiting for another make {plan.target} in this folder to exit.", flush=True)
            fcntl.flock(lock, fcntl.LOCK_EX)
        if not remove_machines():
            return 1
        runner = Runner(root, plan, lock.fileno())
        print(runner.describe(), flush=True)
        try:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, _interrupt)
            for target in chosen:
                runner.run(target)
        except KeyboardInterrupt:
            remove_machines()
            print("Stopped. Run the same command to continue.")
            return 130
        finally:
            runner.report()
        return 0 if all(runner.summarize(target).result == "passed" for target in chosen) else 1


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    sys.exit(main(suite.ROOT, Plan(TARGETS), suite.remove_machines))
