"""A cluster on a simulated clock."""

from __future__ import annotations

import pytest

from simulation.long_term.world import SEED, World


@pytest.fixture
def world(tmp_path, monkeypatch) -> World:
    """A cluster of one unit."""
    return World(tmp_path, monkeypatch, SEED, units=1)
