"""Render the results as a table for the terminal, and as a documentation page with a plot."""

import collections
import dataclasses
import html
import math
import re
from typing import TYPE_CHECKING

from integration.consistency.judge import Figures

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable, Mapping, Sequence

NOTHING = Figures(0, 0, 0.0, 0.0, None)
"""The figures of a run that ended before its traffic started."""
HEAD = ("action", "fault", "moment", "verdict", "healthy after", "failed requests", "longest gap")


@dataclasses.dataclass(frozen=True)
class Label:
    """Identifies a run: a pair, or a case, which has no fault and no moment."""

    action: str
    fault: str
    moment: str

    @property
    def slug(self) -> str:
        """The label in a form that can be used as a file name."""
        text = "-".join(part for part in (self.action, self.fault, self.moment) if part)
        return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


@dataclasses.dataclass(frozen=True)
class Row:
    """One row of the results table.

    Attributes:
        label: identifies the run.
        findings: each finding as `verdict: description`. The run passes if there are none.
        figures: the effect on the clients that use all endpoints.
        seconds: the duration of the run.
        missed_step: whether the fault was injected although its step had not been reached.
    """

    label: Label
    findings: tuple[str, ...]
    figures: Figures
    seconds: float
    missed_step: bool = False

    @property
    def verdict(self) -> str:
        """The verdicts of all findings, or `clear` if requests were checked and gave none."""
        found = dict.fromkeys(finding.partition(":")[0] for finding in self.findings)
        return ", ".join(found) or ("clear" if self.figures.requests else "no requests")

    @property
    def cells(self) -> tuple[str, ...]:
        """The row's cells, in the order of `HEAD`."""
        figures = self.figures
        healthy = figures.healthy_after
        return (
            self.label.action,
            self.label.fault or "scripted",
            f"{self.label.moment} (not reached)" if self.missed_step else self.label.moment,
            self.verdict,
            "" if healthy is None else "never" if healthy == math.inf else f"{healthy:.0f} s",
            f"{figures.failed} of {figures.requests}",
            f"{figures.longest_write_gap:.1f} s",
        )

    @property
    def words(self) -> str:
        """The figures as one line of text."""
        _, _, _, _, healthy, failed, gap = self.cells
        begun = f"healthy after {healthy}, " if healthy else ""
        return f"{begun}{failed} requests failed, longest gap {gap}, took {self.seconds:.0f} s"


def table(rows: Iterable[Row]) -> str:
    """Return the results as aligned text."""
    lines = [HEAD, *(row.cells for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(HEAD))]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        for line in lines
    )


def markdown(rows: Iterable[Row]) -> str:
    """Return the results as a Markdown table."""
    return _markdown(HEAD, (row.cells for row in rows))


def _markdown(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ("---",) * len(head), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def write(docs: pathlib.Path, rows: Sequence[Row], titles: Mapping[str, str]) -> None:
    """Write `proof.md` and its plot `proof.svg`. `titles` describes each case, by its name."""
    faulty = sum(bool(row.findings) for row in rows) or "none"
    minutes = sum(row.seconds for row in rows) / 60
    pairs = [row for row in rows if row.label.fault]
    cases = [
        dataclasses.replace(row, label=Label(titles[row.label.action], "", ""))
        for row in rows
        if not row.label.fault
    ]
    scenarios = [(row.label.action, *row.cells[3:]) for row in cases]
    (docs / "proof.md").write_text(
        "# Fault test results\n\n"
        "`make proof EXHAUSTIVE=1` generates this page. Each run injects faults while clients\n"
        "write, read and watch on every member. A run is `clear` if every response was\n"
        "consistent with etcd's order of revisions. A run with `no requests` has no such\n"
        "clients, and passed only its scenario's own checks.\n"
        "\n"
        "- *Healthy after* is the time from the first fault or command until all units stayed\n"
        "  `active`.\n"
        "- A *failed request* got an error or no response.\n"
        "- The *longest gap* is the longest time without an acknowledged write, for clients\n"
        "  that can use every member.\n\n"
        "The times depend on load, because all machines, clients and parallel runs share one\n"
        "host. For speed, see [Performance](../reference/performance.md).\n\n"
        f"{len(rows)} runs took {minutes:.0f} minutes in total, and {faulty} of them found an "
        "error.\n\n"
        "![Longest gap of each run, seconds](proof.svg)\n\n"
        "## Scenarios\n\n"
        f"{_markdown(('scenario', *HEAD[3:]), scenarios)}\n"
        "## One fault during an operation\n\n"
        "The *moment* of the fault is before the operation, or after the named step of the\n"
        "charm. `(not reached)` means that this step had not run.\n\n"
        f"{markdown(pairs)}"
    )
    (docs / "proof.svg").write_text(plot([*cases, *pairs]))


def plot(rows: Iterable[Row]) -> str:
    """Return an SVG with a row for each action, and a dot for the longest gap of each run."""
    gaps: dict[str, list[Row]] = collections.defaultdict(list)
    for row in rows:
        gaps[row.label.action].append(row)
    left, right, step, top = 300, 650, 22, 30
    longest = max([row.figures.longest_write_gap for its in gaps.values() for row in its] + [1.0])
    scale = (right - left) / longest
    height = top + step * len(gaps) + 30
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 680 {height}" '
        'font-family="sans-serif" font-size="12">',
        f'<rect width="680" height="{height}" fill="white"/>',
        f'<text x="{left}" y="16">longest time without an acknowledged write, seconds</text>',
    ]
    for place in range(5):
        value = longest * place / 4
        x = left + value * scale
        parts.append(f'<path d="M{x:.1f} {top - 6}V{height - 24}" stroke="#ddd"/>')
        parts.append(f'<text x="{x:.1f}" y="{height - 8}" text-anchor="middle">{value:.0f}</text>')
    for place, (action, its) in enumerate(gaps.items()):
        y = top + step * place + 10
        name = html.escape(action)
        parts.append(f'<text x="{left - 10}" y="{y + 4}" text-anchor="end">{name}</text>')
        for row in its:
            x = left + row.figures.longest_write_gap * scale
            colour = "#c0392b" if row.findings else "#2471a3"
            tooltip = html.escape(f"{row.label.fault} {row.label.moment}: {row.words}".strip())
            parts.append(
                f'<circle cx="{x:.1f}" cy="{y}" r="4" fill="{colour}" fill-opacity="0.7">'
                f"<title>{tooltip}</title></circle>"
            )
    return "\n".join([*parts, "</svg>"]) + "\n"
