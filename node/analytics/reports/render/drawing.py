"""What all figures are drawn with. Only presentation attributes are used, which every editor and converter reads."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from node.analytics.reports.render.labels import ems, visible, wrap
from node.analytics.reports.render.markup import Markup, coordinate, join, tag

FONT: Final = 12
LINE: Final = 15
MARGIN: Final = 12
INK: Final = "#1a1a1a"
MUTED: Final = "#555555"
GRID: Final = "#e4e4e4"
COLOURS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#000000", "#e69f00", "#56b4e9")
"""The palette of Okabe and Ito, which colour-blind readers can tell apart, without its pale yellow."""
DASHES: Final = ("none", "7 3", "2 2", "8 3 2 3")
SOLID_LINES: Final = 3
KEY_WIDTH: Final = 30

Point = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Drawing:
    """SVG elements within a box whose corner is at the origin."""

    width: float
    height: float
    content: Markup
    description: str
    """For screen readers."""


def width_of(label: str) -> float:
    """The room that a label needs, in pixels."""
    return FONT * ems(visible(label))


def wrapped(label: str, width: float) -> list[str]:
    """The lines of a label that has this many pixels."""
    return wrap(visible(label), width / FONT, ems)


def text(x: float, y: float, label: str, anchor: str = "start", **attributes: str | float) -> Markup:
    """A line of text whose vertical centre is at `y`."""
    anchored = {} if anchor == "start" else {"text_anchor": anchor}
    return tag("text", label, x=x, y=y + 4, **anchored, **attributes)


def paragraph(x: float, top: float, lines: Sequence[str], anchor: str = "start", **attributes: str | float) -> Markup:
    """Lines of text, each `LINE` pixels high."""
    return join(*(text(x, top + LINE * (at + 0.5), each, anchor, **attributes) for at, each in enumerate(lines)))


def trace(points: Iterable[Point]) -> str:
    """The path data of straight lines through some points."""
    return "M" + "L".join(point for point, _ in groupby(f"{coordinate(x)} {coordinate(y)}" for x, y in points))


def line(*points: Point, stroke: str = INK, **attributes: str | float) -> Markup:
    """Straight lines through some points."""
    return tag("path", d=trace(points), fill="none", stroke=stroke, **attributes)


def colour(index: int) -> str:
    """The colour of a group."""
    return COLOURS[index % len(COLOURS)]


def group_line(index: int, *points: Point) -> Markup:
    """A group's line. The first groups differ in colour, and further ones also in their dashes."""
    dashes = DASHES[index // SOLID_LINES % len(DASHES)]
    return line(*points, stroke=colour(index), stroke_width=1.8, stroke_dasharray=dashes)


def key(index: int, x: float, top: float, lines: Sequence[str]) -> Markup:
    """A group's name, after a sample of its line."""
    middle = top + LINE / 2
    return join(group_line(index, (x, middle), (x + KEY_WIDTH - 6, middle)), paragraph(x + KEY_WIDTH, top, lines))


def legend(labels: Sequence[str], left: float, top: float, width: float) -> tuple[Markup, float]:
    """The groups' keys in columns, and where they end. A single group needs none."""
    if len(labels) < 2:
        return join(), top
    column = min(width, KEY_WIDTH + max(map(width_of, labels)) + 16)
    per_row = int(width // column)
    parts = []
    for first in range(0, len(labels), per_row):
        row = [wrapped(label, width - KEY_WIDTH) for label in labels[first : first + per_row]]
        parts += [key(first + at, left + at * column, top, lines) for at, lines in enumerate(row)]
        top += LINE * max(map(len, row)) + 3
    return join(*parts), top + 4
