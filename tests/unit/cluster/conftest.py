"""Fixtures for the planner's tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

import coverage
import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def untraced() -> Iterator[None]:
    """Pause coverage, which would slow down the histories. `test_plan` covers the same code."""
    tracer = coverage.Coverage.current()
    if tracer:
        tracer.stop()
    yield
    if tracer:
        tracer.start()
