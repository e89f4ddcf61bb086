"""The free-space check."""

from __future__ import annotations

import pytest

from cluster.maintenance import policy
from machine import files


def test_space_check_keeps_the_margin(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "free_bytes", lambda _: files.SPACE_MARGIN + (10 << 20))
    assert files.space_problem(tmp_path, 10 << 20) == ""
    problem = files.space_problem(tmp_path, (10 << 20) + 1)
    assert str(tmp_path) in problem and "74 MiB free" in problem and "75 MiB" in problem


def test_space_check_accepts_a_missing_path(tmp_path):
    assert files.space_problem(tmp_path / "not" / "yet", 1 << 62)


@pytest.mark.parametrize(("margin", "missing"), [(None, files.SPACE_MARGIN), (0, 0), (7, 7)])
def test_work_can_give_its_own_margin(tmp_path, monkeypatch, margin, missing):
    monkeypatch.setattr(files, "free_bytes", lambda _: 1000)
    assert files.missing_bytes(tmp_path, 1000, margin) == missing
    assert bool(files.space_problem(tmp_path, 1000, margin)) == bool(missing)


def test_defragmentation_policy_keeps_the_same_margin(tmp_path, monkeypatch):
    """The policy does no I/O, so it is given the free space and compares by itself."""
    monkeypatch.setattr(files, "free_bytes", lambda _: 0)
    assert policy.disk_needed(1000) == files.missing_bytes(tmp_path, 1000)
