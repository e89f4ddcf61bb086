"""The results of one suite in `make test-all`, which are written as they happen.

A journal is a file of JSON lines that is only appended to. Several processes can write to it, and
a process that is killed loses at most one line.
"""

from __future__ import annotations  # The tests on Python 3.12 import this module too.

import contextlib
import dataclasses
import json
import os
import pathlib
from collections.abc import Iterable
from typing import Any

VARIABLE = "TEST_JOURNAL"
"""The environment variable that gives a suite the path of its journal."""


@dataclasses.dataclass
class Results:
    """The contents of a journal.

    Attributes:
        outcomes: each test's latest outcome: passed, failed, skipped or pending.
        details: the reason for each skip, and the figures of each run of `make proof`.
        ever_failed: the tests that failed in any attempt.
        seconds: the duration of all attempts.
        code: the exit code of the latest attempt, or None if that attempt did not finish.
        tested: a description of each source that any attempt ran on.
    """

    outcomes: dict[str, str] = dataclasses.field(default_factory=dict)
    details: dict[str, Any] = dataclasses.field(default_factory=dict)
    ever_failed: set[str] = dataclasses.field(default_factory=set)
    seconds: float = 0
    code: int | None = None
    tested: list[str] = dataclasses.field(default_factory=list)

    def select(self, *outcomes: str) -> list[str]:
        """Return the tests that have any of these outcomes."""
        return [test for test, outcome in self.outcomes.items() if outcome in outcomes]

    @property
    def passed(self) -> bool:
        """Whether the suite ran to its end without a failure."""
        return self.code == 0 and not self.select("failed", "pending")


class Journal:
    """Reads and appends to a journal, and saves tracebacks in a file next to it."""

    def __init__(self, path: pathlib.Path) -> None:
        self.path = path
        self.failures = path.with_suffix(".failures.txt")

    @classmethod
    def from_environment(cls) -> Journal | None:
        """Return the running suite's journal, or None outside `make test-all`."""
        path = os.environ.get(VARIABLE)
        return cls(pathlib.Path(path)) if path else None

    def plan(self, tests: Iterable[str]) -> None:
        """Mark these tests as pending, and forget all others that are failed or pending."""
        self._append(plan=list(tests))

    def record(self, test: str, outcome: str, detail: object = None) -> None:
        """Record the outcome of a test."""
        self._append(test=test, outcome=outcome, detail=detail)

    def record_time(self, seconds: float, code: int | None) -> None:
        """Add to the suite's duration, and record its exit code, which is None while it runs."""
        self._append(seconds=round(seconds, 1), code=code)

    def record_source(self, description: str) -> None:
        """Record what the running attempt tests."""
        if description not in self.read().tested:
            self._append(tested=description)

    def save_failure(self, test: str, text: str) -> None:
        """Save the traceback or the output of a failure."""
        with self.failures.open("a", errors="backslashreplace") as file:
            file.write(f"==== {test}\n{text}\n\n")

    def read(self) -> Results:
        """Return the results so far."""
        results = Results()
        for line in self.path.read_text().splitlines() if self.path.exists() else ():
            with contextlib.suppress(json.JSONDecodeError):  # The line is incomplete.
                _apply(json.loads(line), results)
        return results

    def _append(self, **entry: object) -> None:
        # The newline comes first, so that an incomplete line cannot damage the next entry.
        with self.path.open("ab") as file:
            file.write(f"\n{json.dumps(entry)}".encode())


def _apply(entry: dict[str, Any], results: Results) -> None:
    if "plan" in entry:
        for test in results.select("failed", "pending"):
            del results.outcomes[test]
        results.outcomes.update(dict.fromkeys(entry["plan"], "pending"))
    elif "test" in entry:
        results.outcomes[entry["test"]] = entry["outcome"]
        results.details[entry["test"]] = entry["detail"]
        if entry["outcome"] == "failed":
            results.ever_failed.add(entry["test"])
    elif "tested" in entry:
        results.tested.append(entry["tested"])
    else:
        results.seconds += entry["seconds"]
        results.code = entry["code"]
