"""`make proof` resumes run by run, and only the exhaustive form writes the results page."""

from __future__ import annotations

import math
import sys

import journal
import pytest

from integration.consistency import __main__ as command
from integration.consistency import cases, matrix, page, runner
from integration.consistency.judge import Figures


class FakeRuns:
    """Plays runs without machines. The second run has a finding."""

    def __init__(self) -> None:
        self.played: list[page.Label] = []
        self.stop_after = math.inf

    def play(self, label: page.Label) -> page.Row:
        if len(self.played) == self.stop_after:
            raise KeyboardInterrupt
        self.played.append(label)
        findings = ("lost: a write",) if len(self.played) == 2 else ()
        return page.Row(label, findings, Figures(9, 1, 1.0, 2.0, math.inf), 60.0)


@pytest.fixture
def runs(tmp_path, monkeypatch) -> FakeRuns:
    fake = FakeRuns()
    (tmp_path / "docs/contributing").mkdir(parents=True)
    (tmp_path / "etcd_test.charm").touch()
    monkeypatch.setenv(journal.VARIABLE, str(tmp_path / "proof.jsonl"))
    monkeypatch.setenv("MINIJUJU_HOME", str(tmp_path / "absent"))
    monkeypatch.setenv("SEED", "7")
    monkeypatch.setattr(sys, "argv", ["proof"])
    replacements = {
        "ROOT": tmp_path,
        "OUT": tmp_path,
        "environment": lambda: None,
        "run": lambda jobs, charm, _: (row for job in jobs for row in runner.work(job, charm)),
        "_case": lambda case, *_: fake.play(page.Label(case.name, "", "")),
        "_pairs": lambda pairs, *_: (fake.play(runner.label_of(pair)) for pair in pairs),
    }
    for name, value in replacements.items():
        monkeypatch.setattr(runner, name, value)
    return fake


def test_resumed_exhaustive_run_writes_all_rows(runs: FakeRuns, tmp_path, monkeypatch):
    monkeypatch.setenv("EXHAUSTIVE", "1")
    runs.stop_after = len(cases.CASES) + 2  # Within a group of pairs.
    with pytest.raises(KeyboardInterrupt):
        command.main()
    assert "lost: a write" in (tmp_path / "proof.failures.txt").read_text()
    assert not (tmp_path / "docs/contributing/proof.md").exists()
    runs.stop_after = math.inf
    assert command.main() == 0
    total = len(cases.CASES) + matrix.FIXED
    assert len(runs.played) == total + 1
    written = (tmp_path / "docs/contributing/proof.md").read_text()
    assert written.count("| clear | never | 1 of 9 |") == total


def test_sample_does_not_write_the_page(runs: FakeRuns, tmp_path, monkeypatch):
    monkeypatch.delenv("EXHAUSTIVE", raising=False)
    monkeypatch.delenv(journal.VARIABLE)
    assert command.main() == 1
    assert len(runs.played) == command.SAMPLED_CASES + command.SAMPLED_PAIRS
    assert not (tmp_path / "docs/contributing/proof.md").exists()


def test_every_run_has_its_own_journal_key():
    labels = [*matrix.everything(), *((name, "", "") for name in cases.CASES)]
    assert len({page.Label(*label).slug for label in labels}) == len(labels)
