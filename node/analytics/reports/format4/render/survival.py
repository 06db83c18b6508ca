"""Survival curves and cumulative incidences, with their bands, above a table of the numbers at risk."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from node.analytics.reports.format1.numbers import count_cell, number, plain
from node.analytics.reports.format1.render.axes import Axis, horizontal, round_ticks, spaced, vertical, vertical_room
from node.analytics.reports.format1.render.curves import FEW_GROUPS, LABEL_WIDTH_MAX, PLOT_WIDTH, RIGHT_MARGIN, _steps
from node.analytics.reports.format1.render.drawing import (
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
from node.analytics.reports.format1.render.markup import Markup, join, tag
from node.analytics.reports.format1.report import Curves
from node.analytics.reports.format4.survival_curves import Curve, Step

HEIGHTS: Final = (300, 220)
"""Of a single panel, and of one of several."""
MARKS_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class Line:
    """A named curve."""

    label: str
    curve: Curve


@dataclass(frozen=True, slots=True)
class Panel:
    """Curves with one vertical axis."""

    y_label: str
    legend_title: str
    lines: Sequence[Line]


@dataclass(frozen=True, slots=True)
class SurvivalFigure(Curves):
    """Panels with one time axis, instead of `series`."""

    method: str = "exact"
    panels: tuple[Panel, ...] = ()
    groups: tuple[str, ...] = ()
    """The names of the rows of `at_risk`."""
    test: str = ""

    @property
    def marks_censorings(self) -> bool:
        """Only exact survival curves do, unless the marks would hide one."""
        curves = [each.curve for each in self.panels[0].lines]
        most = max(sum(step.censored > 0 for step in curve.steps) for curve in curves)
        return self.method == "exact" and curves[0].cause is None and 0 < most <= MARKS_MAX


def draw_survival(figure: SurvivalFigure) -> Drawing:
    """The panels below each other."""
    panels, height = figure.panels, HEIGHTS[len(figure.panels) > 1]
    names = [wrapped(name, LABEL_WIDTH_MAX) for name in figure.groups]
    room = max(width_of(count_cell(count).text) + 8 for row in figure.at_risk for count in row)
    scales = [_shares(panel) for panel in panels]
    widths = [vertical_room(ticks, panel.y_label, height) for panel, ticks in zip(panels, scales, strict=True)]
    left = MARGIN + max(*widths, *(KEY_WIDTH + width_of(each) + room / 2 + 16 for lines in names for each in lines))
    end = max(each.curve.steps[-1].time for panel in panels for each in panel.lines)
    x = Axis(0, end or 1, figure.at_risk_times, left, left + PLOT_WIDTH)
    top, parts = float(MARGIN), []
    for panel, ticks in zip(panels, scales, strict=True):
        if panel is panels[0]:
            keys, top = _legend(panel, left, top)
            parts.append(keys)
        y = Axis(0, ticks[-1], ticks, top + 6 + height, top + 6)
        scale, top = horizontal(x, y.start, figure.x_label if panel is panels[-1] else "", room)
        parts += [vertical(y, left, left, panel.y_label), scale, *_curves(panel.lines, figure, x, y)]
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
    description = " ".join(f"{panel.y_label} over {figure.x_label}.{_ends(panel)}" for panel in panels)
    return Drawing(x.end + RIGHT_MARGIN, top + MARGIN, join(*parts), description)


def _shares(panel: Panel) -> list[float]:
    if panel.lines[0].curve.cause is None:
        return round_ticks(0, 1, 5)
    return round_ticks(0, max(step.ci_high or 0 for each in panel.lines for step in each.curve.steps) or 1, 5)


def _legend(panel: Panel, left: float, top: float) -> tuple[Markup, float]:
    """A single line has its name only in the table of the numbers at risk."""
    title = wrapped(panel.legend_title, PLOT_WIDTH) if len(panel.lines) > 1 else []
    keys, bottom = legend([each.label for each in panel.lines], left, top + (LINE + 3) * len(title), PLOT_WIDTH)
    return join(paragraph(left, top, title, font_weight="bold"), keys), bottom


def _ends(panel: Panel) -> str:
    lasts = {each.label: [step for step in each.curve.steps if step.value is not None][-1:] for each in panel.lines}
    return "".join(f" {name}: {number(each.value, 2)} at {plain(each.time)}." for name in lasts for each in lasts[name])


def _curves(lines: Sequence[Line], figure: SurvivalFigure, x: Axis, y: Axis) -> Iterator[Markup]:
    method, has_marks = figure.method, figure.marks_censorings
    opacity = "0.14" if len(lines) <= FEW_GROUPS else "0.05"
    shown = [_visible(each.curve, method, x) for each in lines]
    for index, steps in enumerate(shown):
        limits = [(step.ci_low, step.ci_high) for step in steps]
        for band in _bands(steps, limits, x, y, is_stepped=method == "exact"):
            yield tag("path", d=band, fill=colour(index), fill_opacity=opacity)
    for index, (each, steps) in enumerate(zip(lines, shown, strict=True)):
        points = [(x.at(step.time), y.at(step.value)) for step in steps if step.value is not None]
        if method == "exact":
            yield group_line(index, *_steps(points))
            for step in (step for step in each.curve.steps if has_marks and step.censored):
                yield line(*((x.at(step.time), y.at(step.value or 0) + end) for end in (-4, 4)), stroke=colour(index))
        elif method == "intervals" and points:
            yield line(*points, stroke=colour(index), stroke_dasharray="2 2")
            yield join(*(tag("circle", cx=at, cy=level, r=2.5, fill=colour(index)) for at, level in points))
        else:
            for band in _bands(steps, [step.bounds or (None, None) for step in steps], x, y, is_stepped=False):
                yield tag("path", d=band, fill=colour(index), fill_opacity="0.3", stroke=colour(index))


def _visible(curve: Curve, method: str, x: Axis) -> list[Step]:
    """The steps to draw: at most four for each pixel."""
    if method != "exact":
        return [step for step in curve.steps if step.bounds]
    pixels = groupby(curve.steps, lambda step: round(4 * x.at(step.time)))
    return [curve.at(-1), *([*steps][-1] for _, steps in pixels)]


def _bands(
    steps: Sequence[Step], limits: Sequence[tuple[float | None, float | None]], x: Axis, y: Axis, *, is_stepped: bool
) -> Iterator[str]:
    """The outline of each run of steps that have limits."""
    upper: list[Point] = []
    lower: list[Point] = []
    for step, following, (low, high) in zip(steps, [*steps[1:], None], limits, strict=False):
        if low is not None and high is not None:
            for at in (step, following) if is_stepped and following else (step,):
                upper.append((x.at(at.time), y.at(high)))
                lower.append((x.at(at.time), y.at(low)))
        if upper and (low is None or following is None):
            yield trace([*upper, *reversed(lower)]) + "Z"
            upper, lower = [], []
