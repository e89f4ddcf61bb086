"""Draws seconds against database size as an SVG line chart."""

import html
import math
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.support.figures import format_amount, format_size

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_WIDTH, _HEIGHT = 720, 340
_LEFT, _RIGHT, _TOP, _BOTTOM = 64, 520, 44, 290  # the edges of the plot area
COLOURS = ("#0b62a4", "#b8500b")


class Series(NamedTuple):
    """A line in the chart: its label, its (MiB, seconds) points, and how it is drawn."""

    label: str
    points: Sequence[tuple[int, float]]
    colour: str
    dashed: bool = False


def render(title: str, series: Sequence[Series]) -> str:
    """Return the chart. Both axes are linear and start at zero."""
    sizes = sorted({size for each in series for size, _ in each.points})
    longest = max(seconds for each in series for _, seconds in each.points)
    step = _tick_step(longest)
    ticks = max(math.ceil(longest / step), 1)

    def x(size: int) -> float:
        return round(_LEFT + (_RIGHT - _LEFT) * size / sizes[-1], 1)

    def y(seconds: float) -> float:
        return round(_BOTTOM - (_BOTTOM - _TOP) * seconds / (ticks * step), 1)

    def elements() -> Iterator[str]:
        yield f"<title>{html.escape(title)}</title>"
        yield f'<rect width="{_WIDTH}" height="{_HEIGHT}" fill="#fff"/>'
        yield _text(_LEFT, 24, title, 'font-weight="bold"')
        for seconds in (tick * step for tick in range(ticks + 1)):
            yield f'<path d="M{_LEFT} {y(seconds)}H{_RIGHT}" stroke="#ddd"/>'
            yield _text(_LEFT - 8, y(seconds) + 4, f"{seconds:g} s", 'text-anchor="end"')
        for size in sizes:
            yield _text(x(size), _BOTTOM + 18, format_size(size), 'text-anchor="middle"')
        yield _text((_LEFT + _RIGHT) / 2, _BOTTOM + 40, "Database size", 'text-anchor="middle"')
        for row, each in enumerate(series):
            style = f'fill="none" stroke="{each.colour}" stroke-width="2"'
            style += ' stroke-dasharray="6 4"' * each.dashed
            points = " ".join(f"{x(size)},{y(seconds)}" for size, seconds in each.points)
            yield f'<polyline points="{points}" {style}/>'
            for size, seconds in each.points:
                yield (
                    f'<circle cx="{x(size)}" cy="{y(seconds)}" r="3.5" fill="{each.colour}">'
                    f"<title>{format_amount(seconds, 's')}</title></circle>"
                )
            yield f'<path d="M{_RIGHT + 20} {_TOP + 22 * row}h28" {style}/>'
            yield _text(_RIGHT + 56, _TOP + 22 * row + 4, each.label)

    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" '
        'font-family="sans-serif" font-size="13" fill="#222">\n'
        + "\n".join(elements())
        + "\n</svg>\n"
    )


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{y}" {attributes}>{html.escape(text)}</text>'


def _tick_step(largest: float) -> float:
    """Return a round step that divides the range up to `largest` into at most six parts."""
    magnitude = 10 ** math.floor(math.log10(max(largest, 0.1) / 6))
    return next(f * magnitude for f in (1, 2, 5, 10) if largest <= 6 * f * magnitude)
