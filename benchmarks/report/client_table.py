"""The figures of the `clients` benchmark, and their table on the performance page."""

from __future__ import annotations

from typing import TYPE_CHECKING

from benchmarks.support.figures import Figure

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from benchmarks.support.go_client import Report

_FAILED, _SLOWEST, _LOST = "Failed requests", "Slowest request", "Lost leases and events"
_SEPARATOR = " / "  # between the work, the cache state and the column in a figure's name
HEAD = ["Work", "Database", _FAILED, _SLOWEST, _LOST]


def check_figures(work: str, cached: bool, charm: Report, snapshot: Report) -> Iterator[Figure]:
    """Yield a row for work that must fail no request, and be no slower than a plain snapshot."""
    row = _name_row(work, cached)
    yield Figure(row + _FAILED, len(charm.errors), 0, 1, "requests", "limit")
    yield Figure(row + _SLOWEST, charm.slowest, snapshot.slowest, 1, against="snapshot")
    yield _count_lost(row, charm)


def change_figures(work: str, cached: bool, charm: Report, manual: Report) -> Iterator[Figure]:
    """Yield a row for work that must fail no more requests than the same work by hand."""
    row = _name_row(work, cached)
    yield Figure(row + _FAILED, len(charm.errors), len(manual.errors), 1, "requests")
    yield Figure(row + _SLOWEST, charm.slowest, manual.slowest)
    yield _count_lost(row, charm)


def _name_row(work: str, cached: bool) -> str:
    return _SEPARATOR.join((work, "cached" if cached else "not cached", ""))


def _count_lost(row: str, report: Report) -> Figure:
    return Figure(row + _LOST, report.lost_leases + report.lost_events, 0, 1, "lost", "limit")


def is_cell(figure: Figure) -> bool:
    """Return whether a figure belongs in the table."""
    return figure.name.rpartition(_SEPARATOR)[2] in HEAD


def to_rows(figures: Iterable[Figure]) -> list[list[str]]:
    """Return the table's rows. Both cache states of the same work are next to each other."""
    works: dict[str, dict[str, list[str]]] = {}
    for figure in filter(is_cell, figures):
        work, cache, _ = figure.name.split(_SEPARATOR)
        works.setdefault(work, {}).setdefault(cache, [work, cache]).append(_format_cell(figure))
    return [row for rows in works.values() for row in rows.values()]


def _format_cell(figure: Figure) -> str:
    form = "{:.2f} s" if figure.unit == "s" else "{:.0f}"
    text = form.format(figure.value) if figure.met else f"**{form.format(figure.value)}**"
    if figure.against == "limit":
        return text
    return f"{text} ({figure.against}: {form.format(figure.baseline)})"
