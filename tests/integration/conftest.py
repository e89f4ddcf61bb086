"""Fixtures for all integration tests: minijuju's fixtures, and the folder of its test charms."""

from __future__ import annotations

import pathlib

import pytest

from integration.quick_status import quick_status  # noqa: F401
from minijuju.testing.fixtures import *  # noqa: F403
from minijuju.testing.fixtures import _agent_version, _skip_elsewhere  # noqa: F401


@pytest.fixture(scope="session")
def charms() -> pathlib.Path:
    """The directory of minijuju's test charms."""
    return pathlib.Path(__file__).parents[2] / "minijuju" / "charms"
