"""Run cases and pairs in temporary models, and judge their histories."""

import concurrent.futures
import contextlib
import dataclasses
import multiprocessing
import os
import pathlib
import sys
import time
import traceback
import warnings
from typing import TYPE_CHECKING

import jubilant

from integration.consistency import cases, matrix, page, progress
from integration.consistency.judge import judge

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from integration.consistency import lab

ROOT = pathlib.Path(__file__).resolve().parents[3]
HOME = ROOT / "build" / "home"
"""The home of the controller, which the other suites also use. It is removed afterwards."""
OUT = ROOT / "build" / "proof"
LANES = min(4, os.cpu_count() or 1)
"""The default number of concurrent runs. Each keeps about one core busy."""
GROUP = 5
"""The maximum number of pairs that share one cluster."""


@dataclasses.dataclass(frozen=True)
class Job:
    """The work of one process: a case, or a group of pairs that can share a cluster.

    Attributes:
        case: the case's name, or "" for pairs.
        pairs: the pairs from the matrix.
    """

    case: str = ""
    pairs: tuple[matrix.Pair, ...] = ()

    def __str__(self) -> str:
        """Return the prefix of the job's output lines."""
        return self.case or "pairs"


def jobs(named: Sequence[str], pairs: Sequence[matrix.Pair]) -> list[Job]:
    """Return a job for each case and each group of pairs. A `deploy` pair gets its own job."""
    fresh = [pair for pair in pairs if matrix.ACTIONS[pair.action].fresh]
    shared = [pair for pair in pairs if pair not in fresh]
    groups = [shared[at : at + GROUP] for at in range(0, len(shared), GROUP)]
    groups += [[pair] for pair in fresh]
    return [Job(name) for name in named] + [Job(pairs=tuple(group)) for group in groups]


def run(all_: Sequence[Job], charm: pathlib.Path, lanes: int = LANES) -> Iterator[page.Row]:
    """Run the jobs, `lanes` at a time, and yield their rows as they finish."""
    context = multiprocessing.get_context("spawn")
    with concurrent.futures.ProcessPoolExecutor(lanes, mp_context=context) as pool:
        begun = [pool.submit(work, job, charm) for job in all_]
        for future in concurrent.futures.as_completed(begun):
            yield from future.result()


def work(job: Job, charm: pathlib.Path) -> list[page.Row]:
    """Run one job in this process."""
    environment()

    def say(text: str) -> None:
        print(f"{job}: {text}", flush=True)

    if job.case:
        return [progress.record(_case(cases.CASES[job.case], charm, say))]
    return [progress.record(row) for row in _pairs(job.pairs, charm, say)]


def environment() -> None:
    """Put minijuju on PATH as `juju`, with the same home as in the other suites."""
    os.environ.setdefault("MINIJUJU_HOME", str(HOME))
    found = (str(ROOT / "build/bin"), str(pathlib.Path(sys.executable).parent))
    os.environ["PATH"] = ":".join([*found, os.environ["PATH"]])
    warnings.simplefilter("ignore")


def _make_lab(juju: jubilant.Juju, charm: pathlib.Path, say: Callable[[str], None]) -> lab.Lab:
    # This import changes sys.path, which must not happen in unit tests.
    from integration.consistency import lab

    return lab.Lab(juju, charm, say)


def _case(case: cases.Case, charm: pathlib.Path, say: Callable[[str], None]) -> page.Row:
    say(case.promise)
    with _model() as juju:
        one = _make_lab(juju, charm, say)
        return _judged(one, page.Label(case.name, "", ""), lambda: case.run(one), say)


def _pairs(
    pairs: Sequence[matrix.Pair], charm: pathlib.Path, say: Callable[[str], None]
) -> Iterator[page.Row]:
    """Play pairs on the same cluster until one has a finding, and then deploy a new cluster."""
    left = list(pairs)
    while left:
        with _model() as juju:
            one = _make_lab(juju, charm, say)
            try:
                matrix.deploy(one, left)
            except (jubilant.CLIError, jubilant.WaitError, TimeoutError, AssertionError) as error:
                pair = left.pop(0)
                verdict = f"unsettled: the deployment failed: {error}"[:500]
                yield page.Row(label_of(pair), (verdict,), page.NOTHING, 0.0)
                continue
            while left:
                pair = left.pop(0)
                say(f"== {pair}")
                act = _playing(one, pair)
                row = _judged(one, label_of(pair), act, say)
                yield row
                if row.findings or not left or not matrix.ready_again(one, pair):
                    break


def label_of(pair: matrix.Pair) -> page.Label:
    """Return the label of a pair's row."""
    return page.Label(pair.action, pair.fault, pair.moment)


def _playing(one: lab.Lab, pair: matrix.Pair) -> Callable[[], None]:
    return lambda: matrix.play(one, pair)


def _judged(
    one: lab.Lab, label: page.Label, act: Callable[[], None], say: Callable[[str], None]
) -> page.Row:
    """Call `act`, stop the traffic, save the history and judge it."""
    begun = time.monotonic()
    try:
        act()
    except Exception as error:  # Report this as a finding, and still judge the history.
        traceback.print_exc()
        progress.save_failure(label, traceback.format_exc())
        one.complain(f"the run failed: {type(error).__name__}: {error}"[:500])
    if not one.began:
        found = tuple(f"unsettled: {words}" for words in one.complaints)
        return page.Row(label, found, page.NOTHING, time.monotonic() - begun)
    history = one.end()
    OUT.mkdir(parents=True, exist_ok=True)
    file = OUT / f"{label.slug}.jsonl"
    with file.open("w") as lines:
        lines.writelines(history.lines())
    judgement = judge(history)
    found = [f"{f.verdict.value}: {f.sentence}" for f in judgement.findings]
    found += [f"unsettled: {words}" for words in one.complaints]
    seconds = time.monotonic() - begun
    row = page.Row(label, tuple(found), judgement.figures, seconds, one.missed_step)
    for words in found:
        say(f"FINDING {words}"[:600])
    say(f"{row.verdict}; {row.words} (history: {file.relative_to(ROOT)})")
    return row


@contextlib.contextmanager
def _model() -> Iterator[jubilant.Juju]:
    """Yield a temporary model."""
    with jubilant.temp_model() as juju:
        juju.wait_timeout = 300
        yield juju
