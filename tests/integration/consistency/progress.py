"""Keep each run's result in the journal of `make test-all`. Do nothing if there is no journal."""

import dataclasses
from collections.abc import Sequence

from journal import Journal

from integration.consistency.judge import Figures
from integration.consistency.page import Label, Row


def resume(labels: Sequence[Label]) -> list[Row]:
    """Return the rows of the runs that have passed, and mark the other runs as pending."""
    journal = Journal.from_environment()
    if journal is None:
        return []
    results = journal.read()
    passed = results.select("passed")
    journal.plan(label.slug for label in labels if label.slug not in passed)
    saved = {label: results.details[label.slug] for label in labels if label.slug in passed}
    return [
        Row(label, (), Figures(**row["figures"]), row["seconds"], row["missed_step"])
        for label, row in saved.items()
    ]


def record(row: Row) -> Row:
    """Record a finished run, and return it."""
    if row.findings:
        save_failure(row.label, "\n".join(row.findings))
    if journal := Journal.from_environment():
        outcome = "failed" if row.findings else "passed"
        journal.record(row.label.slug, outcome, dataclasses.asdict(row))
    return row


def save_failure(label: Label, text: str) -> None:
    """Save the traceback or the findings of a run."""
    if journal := Journal.from_environment():
        journal.save_failure(label.slug, text)
