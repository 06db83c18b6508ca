"""Survival curves and cumulative incidences, with their bands, above a table of the numbers at risk."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from node.analytics.reports.numbers import count_cell, number, plain
from node.analytics.reports.render.axes import Axis, horizontal, round_ticks, spaced, vertical, vertical_room
from node.analytics.reports.render.curves import FEW_GROUPS, LABEL_WIDTH_MAX, PLOT_WIDTH, RIGHT_MARGIN, staircase
from node.analytics.reports.render.drawing import (
    KEY_WIDTH,
    LINE,
    MARGIN,
    Drawing,
    Point,
    colour,
    group_line,
    key,
    legend,
    line,
    paragraph,
    text,
    trace,
    width_of,
    wrapped,
)
from node.analytics.reports.render.markup import Markup, join, tag
from node.analytics.reports.report import Curves, Series

HEIGHTS: Final = (300, 220)
"""Of a single panel, and of one of several."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SurvivalFigure(Curves):
    """The `series` in panels of equal size, one for each of `y_labels`. With the method `bounds`, they have no y."""

    method: str
    y_labels: tuple[str, ...]
    is_incidence: bool
    end: float
    legend_title: str
    marks: tuple[tuple[Point, ...], ...]
    """For each series, where to mark censorings."""
    groups: tuple[str, ...]
    """The names of the rows of `at_risk`."""
    test: str


def draw_survival(figure: SurvivalFigure) -> Drawing:
    """The panels below each other."""
    size = len(figure.series) // len(figure.y_labels)
    height = HEIGHTS[len(figure.y_labels) > 1]
    panels = [figure.series[first : first + size] for first in range(0, len(figure.series), size)]
    names = [wrapped(name, LABEL_WIDTH_MAX) for name in figure.groups]
    room = max(width_of(count_cell(count).text) + 8 for row in figure.at_risk for count in row)
    highest = [
        max(high or 0 for series in panel for high in series.high) if figure.is_incidence else 1 for panel in panels
    ]
    scales = [round_ticks(0, high or 1, 5) for high in highest]
    widths = [vertical_room(ticks, label, height) for label, ticks in zip(figure.y_labels, scales, strict=True)]
    left = MARGIN + max(*widths, *(KEY_WIDTH + width_of(each) + room / 2 + 16 for lines in names for each in lines))
    x = Axis(0, figure.end or 1, figure.at_risk_times, left, left + PLOT_WIDTH)
    keys, top = _legend(figure.legend_title, panels[0], left)
    parts = [keys]
    for panel, label, ticks in zip(panels, figure.y_labels, scales, strict=True):
        y = Axis(0, ticks[-1], ticks, top + 6 + height, top + 6)
        scale, top = horizontal(x, y.start, figure.x_label if panel is panels[-1] else "", room)
        parts += [vertical(y, left, left, label), scale, *_curves(panel, figure.method, x, y)]
    for index, marks in enumerate(figure.marks):
        parts += [
            line(*((x.at(at), y.at(value) + end) for end in (-4, 4)), stroke=colour(index)) for at, value in marks
        ]
    if figure.test:
        parts.append(text(left + 10, y.start - 14, figure.test))
    parts.append(text(MARGIN, top + 8, "Number at risk", font_weight="bold"))
    top += LINE + 5
    for index, (lines, counts) in enumerate(zip(names, figure.at_risk, strict=True)):
        parts.append(key(index, MARGIN, top, lines) if len(names) > 1 else paragraph(MARGIN, top, lines))
        for time, count in zip(figure.at_risk_times, counts, strict=True):
            if time in spaced(x, room):
                label = "\u2013" if count is None else count_cell(count).text
                parts.append(text(x.at(time), top + LINE / 2, label, "middle"))
        top += LINE * len(lines) + 3
    description = " ".join(
        f"{label} over {figure.x_label}."
        + "".join(f" {each.label}: {number(each.y[-1], 2)} at {plain(each.x[-1])}." for each in panel if each.y)
        for panel, label in zip(panels, figure.y_labels, strict=True)
    )
    return Drawing(x.end + RIGHT_MARGIN, top + MARGIN, join(*parts), description)


def _legend(title: str, panel: Sequence[Series], left: float) -> tuple[Markup, float]:
    """A single line has its name only in the table of the numbers at risk."""
    lines = wrapped(title, PLOT_WIDTH) if len(panel) > 1 else []
    keys, bottom = legend([series.label for series in panel], left, MARGIN + (LINE + 3) * len(lines), PLOT_WIDTH)
    return join(paragraph(left, MARGIN, lines, font_weight="bold"), keys), bottom


def _curves(panel: Sequence[Series], method: str, x: Axis, y: Axis) -> Iterator[Markup]:
    if method == "bounds":
        opacity = "0.3"
    else:
        opacity = "0.14" if len(panel) <= FEW_GROUPS else "0.05"
    for index, series in enumerate(panel):
        stroke = colour(index) if method == "bounds" else "none"
        for band in _bands(series, x, y, is_stepped=method == "exact"):
            yield tag("path", d=band, fill=colour(index), fill_opacity=opacity, stroke=stroke)
    for index, series in enumerate(panel):
        points = [(x.at(time), y.at(value)) for time, value in zip(series.x, series.y, strict=False)]
        if method == "exact":
            yield group_line(index, *staircase(points))
        elif points:
            yield line(*points, stroke=colour(index), stroke_dasharray="2 2")
            yield join(*(tag("circle", cx=at, cy=level, r=2.5, fill=colour(index)) for at, level in points))


def _bands(series: Series, x: Axis, y: Axis, *, is_stepped: bool) -> Iterator[str]:
    """The outline of each run of steps that have limits."""
    upper: list[Point] = []
    lower: list[Point] = []
    for at, (low, high) in enumerate(zip(series.low, series.high, strict=True)):
        if low is not None and high is not None:
            for time in series.x[at : at + 1 + is_stepped]:
                upper.append((x.at(time), y.at(high)))
                lower.append((x.at(time), y.at(low)))
        if upper and (low is None or at == len(series.x) - 1):
            yield trace([*upper, *reversed(lower)]) + "Z"
            upper = []
            lower = []
