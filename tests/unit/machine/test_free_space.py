"""The free-space check."""

from __future__ import annotations

from machine import files


def test_space_check_keeps_the_margin(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "free_bytes", lambda _: files.SPACE_MARGIN + (10 << 20))
    assert files.space_problem(tmp_path, 10 << 20) == ""
    problem = files.space_problem(tmp_path, (10 << 20) + 1)
    assert str(tmp_path) in problem and "74 MiB free" in problem and "75 MiB" in problem


def test_space_check_accepts_a_missing_path(tmp_path):
    assert files.space_problem(tmp_path / "not" / "yet", 1 << 62)
