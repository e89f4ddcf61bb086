"""`make test-all` continues the random histories with the batches that have not passed."""

import pytest
from journal import VARIABLE, Journal

from simulation import batches

pytestmark = pytest.mark.slow
OPTIONS = batches.build_parser("").parse_args(["--histories=50", "--workers=1"])


def break_one(seeds: range) -> batches.Broken:
    return [(seed, "lost: a write") for seed in seeds if seed == 25]


def break_none(seeds: range) -> batches.Broken:
    return []


def test_only_the_failed_batch_is_repeated(tmp_path, monkeypatch, capsys):
    journal = Journal(tmp_path / "histories.jsonl")
    monkeypatch.setenv(VARIABLE, str(journal.path))
    assert batches.play("backups", break_one, OPTIONS) == 1
    assert journal.read().select("failed") == ["backups 20-39"]
    assert "seed 25" in journal.failures.read_text()
    assert "50 histories" in capsys.readouterr().out

    assert batches.play("backups", break_none, OPTIONS) == 0
    assert "20 histories" in capsys.readouterr().out
    assert len(journal.read().select("passed")) == 3
