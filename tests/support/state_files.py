"""Move state files to a test's own folder."""

from __future__ import annotations

import pathlib

import pytest

from machine.state_file import StateFile


def redirect(monkeypatch: pytest.MonkeyPatch, folder: pathlib.Path, *declared: StateFile) -> None:
    """Move each file into `folder`, under its usual name."""
    for file in declared:
        monkeypatch.setattr(file, "path", folder / file.path.name)


def store(monkeypatch: pytest.MonkeyPatch, folder: pathlib.Path, file: StateFile, value) -> None:
    """Move a file into `folder`, and write `value` to it."""
    redirect(monkeypatch, folder, file)
    file.write(value)
