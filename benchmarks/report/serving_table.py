"""Arranges the figures of the benchmark `serving` in tables."""

from typing import TYPE_CHECKING

from benchmarks.support import serving_cases as cases
from benchmarks.support.figures import format_amount

if TYPE_CHECKING:
    from collections.abc import Mapping

    from benchmarks.support.figures import Figure

type Table = tuple[list[str], list[list[str]]]
"""The head and the rows."""
_PAIRINGS = [pairing.label[0].upper() + pairing.label[1:] for pairing in cases.PAIRINGS]


def summarize(figures: Mapping[str, Figure]) -> Table:
    """Return the mean CPU time and the memory for each size. `figures` has them by name."""
    subjects = ((cases.CPU, cases.MEAN), (cases.MEMORY, ""))
    rows = [
        _make_row(figures, f"{quantity}, {size}", quantity, subject, members)
        for quantity, subject in subjects
        for members, size in cases.SIZES.items()
    ]
    return ["Figure", "kubeadm", *_PAIRINGS], rows


def list_workloads(figures: Mapping[str, Figure], quantity: str, members: int) -> Table:
    """Return one quantity for each workload."""
    labels = (workload.label for workload in cases.WORKLOADS)
    rows = [_make_row(figures, label, quantity, label, members) for label in labels]
    return [f"{quantity}, {cases.SIZES[members]}", "kubeadm", *_PAIRINGS], rows


def _make_row(
    figures: Mapping[str, Figure], title: str, quantity: str, subject: str, members: int
) -> list[str]:
    found = [figures[cases.name_figure(quantity, subject, members, p)] for p in cases.PAIRINGS]
    return [title, format_amount(found[0].baseline or 0, found[0].unit), *map(_format, found)]


def _format(figure: Figure) -> str:
    ratio = f"{figure.ratio:.2f}" if figure.met else f"**{figure.ratio:.2f}**"
    return ratio + (" ({:.2f} to {:.2f})".format(*figure.spread) if figure.spread else "")
