"""Shows the progress of an `etcd-admin` command as a bar on the terminal."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Generator

import progress
from machine import untrusted

_INTERVAL = 0.25  # seconds between redraws
_CLEAR_LINE = "\r\x1b[K"
# The minimum and maximum width of the bar, in characters between its brackets.
_BAR_WIDTHS = (5, 30)
_DEFAULT_COLUMNS = 80


def format_bar(report: progress.PhaseReport, columns: int) -> str:
    """Return a line that fits the terminal, because a wrapped line cannot be erased."""
    text = untrusted.printable(str(report))
    width = min(columns - 1 - len(f"[] {text}"), _BAR_WIDTHS[1])
    if report.fraction is not None and width >= _BAR_WIDTHS[0]:
        text = f"[{'#' * int(report.fraction * width):.<{width}}] {text}"
    return text[: columns - 1]


def clear() -> None:
    """Erase the bar, so that other output starts on an empty line."""
    if _is_terminal():
        sys.stderr.write(_CLEAR_LINE)
        sys.stderr.flush()


@contextlib.contextmanager
def reporting() -> Generator[None]:
    """Draw a bar on standard error during this block. Scripts get no additional output."""
    if not _is_terminal():
        yield
        return
    try:
        with progress.reporting(_draw, _INTERVAL):
            yield
    finally:
        clear()


def _is_terminal() -> bool:
    return bool(sys.stderr) and sys.stderr.isatty()


def _draw(report: progress.PhaseReport) -> None:
    columns = os.get_terminal_size(sys.stderr.fileno()).columns or _DEFAULT_COLUMNS
    sys.stderr.write(_CLEAR_LINE + format_bar(report, columns))
    sys.stderr.flush()
