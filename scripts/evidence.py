"""The committed results of a long run, such as tests/test-all.txt: a row for each suite."""

import collections
import dataclasses
import pathlib
import re
from collections.abc import Iterable

from journal import Results

OUTCOMES = ("passed", "failed", "skipped", "pending")
_TITLE = "Written by `make {}`, which continues from these results. Do not edit."
_LAYOUT = "{:<14}{:>8}{:>8}{:>9}{:>9}{:>10}  {:<12}{}"
_ROW = re.compile(r"^(\S+)((?: +\d+){4}) +(\d+):(\d+):(\d+)  (\w+) +(.*)((?:\n    .*)*)", re.M)


@dataclasses.dataclass(frozen=True)
class Row:
    """The result of one suite.

    Attributes:
        counts: the number of tests with each of `OUTCOMES`.
        seconds: the duration of all attempts.
        result: passed, failed or incomplete.
        tested: the commit, source hash and variables of each attempt.
        notes: the reasons for skips, and the tests that failed in any attempt.
    """

    suite: str
    counts: tuple[int, ...]
    seconds: int
    result: str
    tested: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    def render(self) -> str:
        """Return the row, with an indented line for each note."""
        time = f"{self.seconds // 3600}:{self.seconds // 60 % 60:02}:{self.seconds % 60:02}"
        line = _LAYOUT.format(self.suite, *self.counts, time, self.result, " + ".join(self.tested))
        return "\n    ".join([line.rstrip(), *(" ".join(note.split()) for note in self.notes)])


def summarize(suite: str, found: Results) -> Row:
    """Return the row for a suite's journal."""
    reasons = collections.Counter(found.details[test] for test in found.select("skipped"))
    retried = sorted(found.ever_failed.intersection(found.select("passed")))
    notes = (
        *(f"{count} skipped: {reason}" for reason, count in reasons.items()),
        *(f"passed after an earlier failure: {test}" for test in retried),
        *(f"FAILED {test}" for test in found.select("failed")),
    )
    counts = tuple(len(found.select(outcome)) for outcome in OUTCOMES)
    result = "passed" if found.passed else "failed" if found.select("failed") else "incomplete"
    return Row(suite, counts, round(found.seconds), result, tuple(found.tested), notes)


def render(rows: Iterable[Row]) -> str:
    """Return a table of the rows and their total."""
    rows = list(rows)
    counts = tuple(map(sum, zip(*(row.counts for row in rows), strict=True)))
    worst = max((row.result for row in rows), key=("passed", "incomplete", "failed").index)
    total = Row("total", counts, sum(row.seconds for row in rows), worst)
    head = _LAYOUT.format("suite", *OUTCOMES, "time", "result", "commit")
    return "\n".join([head, *(row.render() for row in (*rows, total))])


def read(file: pathlib.Path) -> dict[str, Row]:
    """Return the rows of a file of results, by suite."""
    text = file.read_text() if file.exists() else ""
    return {
        suite: Row(
            suite,
            tuple(map(int, counts.split())),
            3600 * int(hours) + 60 * int(minutes) + int(seconds),
            result,
            tuple(tested.split(" + ")),
            tuple(notes.split("\n    ")[1:]),
        )
        for suite, counts, hours, minutes, seconds, result, tested, notes in _ROW.findall(text)
    }


def write(file: pathlib.Path, target: str, suites: Iterable[str], finished: Row) -> None:
    """Replace the row of one of a make target's suites. Those without a row are incomplete."""
    known = {**read(file), finished.suite: finished}
    rows = (known.get(suite) or summarize(suite, Results()) for suite in suites)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"{_TITLE.format(target)}\n\n{render(rows)}\n")
