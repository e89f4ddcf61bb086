"""Split a test's cases between `make test` and the slow suites."""

from __future__ import annotations

import pytest


def quick_first(cases, count=1):
    """Return the cases for `parametrize`, with all but the first `count` marked as slow."""
    rows = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [
        pytest.param(*row, marks=[pytest.mark.slow] * (n >= count)) for n, row in enumerate(rows)
    ]
