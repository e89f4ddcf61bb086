"""The figures on what a client saw, and their table on the performance page."""

from typing import TYPE_CHECKING

from benchmarks.support.figures import Figure, format_amount

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from benchmarks.support.go_client import Load, Report

_SEPARATOR = " / "  # between the cluster size, the work and the column in a figure's name
HEAD = [
    *("Size", "Work", "Duration", "Requests", "Failed at a change of leader", "Failed otherwise"),
    *("p99", "Slowest", "Lost leases and events"),
]


def row_figures(size: str, work: str, report: Report, moves_leader: bool) -> Iterator[Figure]:
    """Yield a row. Only with `moves_leader` may a request fail, at a change of leader."""
    # Each cell has a value, its unit, and whether it must be zero.
    cells = (
        (round(report.seconds), "s", False),
        (report.requests, "requests", False),
        (len(report.leader_errors), "requests", not moves_leader),
        (len(report.other_errors), "requests", True),
        (report.p99, "s", False),
        (report.slowest, "s", False),
        (report.lost_leases + report.lost_events, "lost", True),
    )
    for column, (value, unit, must_be_zero) in zip(HEAD[2:], cells, strict=True):
        name = _SEPARATOR.join((size, work, column))
        yield (
            Figure.expect_none(name, value, unit)
            if must_be_zero
            else Figure(name, value, unit=unit)
        )


def read_rate_figure(run: str, used: Load, wanted: Load) -> Figure:
    """Return the figure that shows whether a run had to lower its reads."""
    return Figure(f"Reads per second, {run}", used.reads, wanted.reads, None, "reads", "wanted")


def gap_figure(run: str, gaps: int) -> Figure:
    """Return the figure for the gaps in the archive after a run."""
    return Figure.expect_none(f"Gaps in the archive, {run}", gaps, "gaps")


def is_cell(figure: Figure) -> bool:
    """Return whether a figure belongs in the table."""
    return figure.name.rpartition(_SEPARATOR)[2] in HEAD


def to_rows(figures: Iterable[Figure]) -> list[list[str]]:
    """Return the table's rows."""
    rows: dict[tuple[str, str], list[str]] = {}
    for figure in filter(is_cell, figures):
        size, work, _ = figure.name.split(_SEPARATOR)
        rows.setdefault((size, work), [size, work]).append(_format_cell(figure))
    return list(rows.values())


def _format_cell(figure: Figure) -> str:
    text = format_amount(figure.value, "s") if figure.unit == "s" else f"{figure.value:,.0f}"
    return text if figure.met else f"**{text}**"
