"""The forest plot of a meta-analysis. Each row also has its numbers as text."""

import math
from dataclasses import dataclass
from typing import Final

from node.analytics.reports.numbers import percent, stable
from node.analytics.reports.render.axes import Axis, horizontal
from node.analytics.reports.render.drawing import (
    LINE,
    MARGIN,
    MUTED,
    Drawing,
    line,
    paragraph,
    text,
    trace,
    width_of,
    wrapped,
)
from node.analytics.reports.render.forest import (
    GAP,
    LABEL_WIDTH_MAX,
    PADDING,
    PLOT_WIDTH,
    axis_label,
    draw_estimate,
    draw_whiskers,
    estimate_text,
    forest_axis,
)
from node.analytics.reports.render.markup import Markup, join, tag
from node.analytics.reports.report import Estimate, Forest

_WEIGHT_WIDTH: Final = 64
_WEIGHT_SHARE_MIN: Final = 0.05
_SQUARE_MAX: Final = 18
"""The side of a square with all the weight."""


@dataclass(frozen=True, slots=True)
class Row(Estimate):
    """A site's estimate or the pooled one, with its weight in percent. Without an estimate, the value is NaN."""

    weight: float | None
    is_pooled: bool


@dataclass(frozen=True, slots=True)
class Panel:
    """The estimates of one coefficient."""

    title: str
    rows: tuple[Row, ...]


@dataclass(frozen=True, slots=True)
class Panels(Forest):
    """A forest plot for each coefficient, each with its own axis."""

    panels: tuple[Panel, ...]


def draw_panels(figure: Panels) -> Drawing:
    """The panels below each other, with common columns."""
    rows = [row for panel in figure.panels for row in panel.rows]
    null = int(figure.is_ratio)
    heading = f"{figure.x_label} (95% CI)"
    left = MARGIN + GAP + min(1.1 * max(width_of(row.label) for row in rows), LABEL_WIDTH_MAX)
    numbers = left + PLOT_WIDTH + GAP + 1.1 * max(width_of(heading), *(width_of(_numbers(row, null)) for row in rows))
    right = numbers + _WEIGHT_WIDTH
    y = float(MARGIN)
    parts = []
    descriptions = []
    for panel in figure.panels:
        title = wrapped(panel.title, (left + PLOT_WIDTH - MARGIN) / 1.1)
        parts.append(paragraph(MARGIN, y, title, font_weight="bold"))
        y = y + LINE * len(title) + 4
        top = y
        parts += [
            text(x, top - 11.5, name, "end", font_weight="bold") for x, name in ((numbers, heading), (right, "Weight"))
        ]
        axis = _axis(figure, panel, left)
        for row in panel.rows:
            lines = wrapped(row.label, LABEL_WIDTH_MAX)
            weight = "bold" if row.is_pooled else "normal"
            middle = y + (LINE * len(lines) + PADDING) / 2
            share = "" if row.weight is None else percent(row.weight / 100)
            parts += [paragraph(MARGIN, y + PADDING / 2, lines, font_weight=weight), _marker(row, axis, middle)]
            parts += [
                text(x, middle, said, "end", font_weight=weight)
                for x, said in ((numbers, _numbers(row, null)), (right, share))
            ]
            y += LINE * len(lines) + PADDING
        scale, bottom = horizontal(axis, y + 4, axis_label(figure))
        parts += [line((MARGIN, top), (right, top)), scale]
        parts.append(line((axis.at(null), top), (axis.at(null), y + 4), stroke=MUTED, stroke_dasharray="3 3"))
        descriptions.append(f"{panel.title}: {'; '.join(f'{row.label} {_numbers(row, null)}' for row in panel.rows)}.")
        y = bottom + MARGIN
    return Drawing(right + MARGIN, y, join(*parts), f"Forest plot. {figure.x_label}. {' '.join(descriptions)}")


def _axis(figure: Panels, panel: Panel, left: float) -> Axis:
    """The wide interval of a tiny site ends in arrows, instead of squeezing the others."""
    least = _WEIGHT_SHARE_MIN * max(row.weight or 0 for row in panel.rows if not row.is_pooled)
    forest = Forest(figure.x_label, figure.is_ratio, tuple(row for row in panel.rows if (row.weight or 0) >= least))
    return forest_axis(forest, left)


def _numbers(row: Row, null: int) -> str:
    return "No estimate" if math.isnan(row.value) else estimate_text(row, null)


def _marker(row: Row, axis: Axis, y: float) -> Markup:
    """A diamond for the pooled estimate, or an interval with a square whose area shows its weight."""
    if row.low is None or row.high is None or row.weight is None or not axis.low <= stable(row.value) <= axis.high:
        return draw_estimate(row, axis, y)
    x = axis.at(row.value)
    whiskers = draw_whiskers(row, axis, y)
    if row.is_pooled:
        diamond = tag("path", d=trace([(axis.at(row.low), y), (x, y - 7), (axis.at(row.high), y), (x, y + 7)]) + "Z")
        return diamond if axis.low <= stable(row.low) and stable(row.high) <= axis.high else join(whiskers, diamond)
    side = max(_SQUARE_MAX * math.sqrt(row.weight / 100), 3)
    return join(whiskers, tag("rect", x=x - side / 2, y=y - side / 2, width=side, height=side))
