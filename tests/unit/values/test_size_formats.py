"""Amounts of bytes in progress messages."""

from __future__ import annotations

import pytest

import progress


@pytest.mark.parametrize(
    ("done", "total", "text"),
    [
        (410 << 20, 1 << 30, "410 of 1,024 MiB"),
        (700, 700, "700 of 700 bytes"),
        (20 << 10, 0, "20 KiB"),
        (3 << 20, 0, "3 MiB"),
    ],
)
def test_size_unit_suits_the_amount(done, total, text):
    assert progress.format_amounts(done, total) == text


def test_small_progress_without_a_total_is_not_shown_as_zero():
    assert progress.PhaseReport("Copying", 20 << 10).figures.startswith("20 KiB,")
