"""Fixtures: an idle backup scheduler and its in-memory remote."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from backup import keeper_files
from support import memory_store
from support.scheduled_unit import Unit

if TYPE_CHECKING:
    import pathlib


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> memory_store.Store:
    """Return the in-memory remote."""
    made = memory_store.Store()
    monkeypatch.setattr(keeper_files.Storage, "root", lambda _: made)
    return made


@pytest.fixture
def scheduled(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Unit:
    """Return an elected unit whose scheduler has not run yet. It has a store of its own."""
    return Unit(tmp_path, monkeypatch)
