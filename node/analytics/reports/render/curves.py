"""Survival curves with their bands and numbers at risk, and calibration plots."""

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise, zip_longest
from typing import Final, NamedTuple

from node.analytics.reports.numbers import count_cell, number, plain
from node.analytics.reports.render.axes import (
    Axis,
    horizontal,
    is_drawable,
    round_ticks,
    spaced,
    vertical,
    vertical_room,
)
from node.analytics.reports.render.drawing import (
    KEY_WIDTH,
    LINE,
    MARGIN,
    MUTED,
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

PLOT_WIDTH: Final = 520
PLOT_HEIGHT: Final = 300
SQUARE: Final = 340
LABEL_WIDTH_MAX: Final = 190
RIGHT_MARGIN: Final = 36
FEW_GROUPS: Final = 4


class _Value(NamedTuple):
    x: float
    y: float
    band: tuple[float, float] | None


def draw_steps(curves: Curves) -> Drawing:
    """Step functions that start at 1, above a table of the numbers at risk, as in page formats 1 to 3."""
    groups = [_values(series) for series in curves.series]
    groups = [[_Value(0, 1, None), *values] if values and values[0].x > 0 else values for values in groups]
    shares = round_ticks(0, 1, 5)
    names = [wrapped(series.label, LABEL_WIDTH_MAX) for series in curves.series] if curves.at_risk else []
    room = max([0, *(width_of(count_cell(count).text) + 8 for row in curves.at_risk for count in row)])
    names_width = max([0, *(KEY_WIDTH + width_of(each) + room / 2 + 8 for lines in names for each in lines)])
    left = MARGIN + max(vertical_room(shares, curves.y_label, PLOT_HEIGHT), names_width)
    # The table of the numbers at risk is a legend too, so a long one is not repeated.
    labels = [series.label for series in curves.series] if len(names) <= FEW_GROUPS else []
    keys, top = legend(labels, left, MARGIN, PLOT_WIDTH)
    x = _time_axis(curves, [value.x for values in groups for value in values], left)
    y = Axis(0, 1, shares, top + 6 + PLOT_HEIGHT, top + 6)
    scale, bottom = horizontal(x, y.start, curves.x_label, room)
    parts = [keys, vertical(y, x.start, x.end, curves.y_label), scale]
    opacity = "0.16" if len(groups) <= FEW_GROUPS else "0.06"
    for index, values in enumerate(groups):
        parts += [tag("path", d=band, fill=colour(index), fill_opacity=opacity) for band in _bands(values, x, y)]
    for index, values in enumerate(groups):
        if values:
            parts.append(group_line(index, *staircase([(x.at(each.x), y.at(each.y)) for each in values])))
    if curves.at_risk:
        table, bottom = _risk_table(curves, names, x, spaced(x, room), bottom)
        parts.append(table)
    ends = "".join(
        f" {series.label}: {number(values[-1].y, 2)} at {plain(values[-1].x)}."
        for series, values in zip(curves.series, groups, strict=True)
        if values
    )
    return _captioned(curves, x.end, bottom, parts, f"Survival curves over {curves.x_label}.{ends}")


def draw_calibration(curves: Curves) -> Drawing:
    """Observed against predicted values, with the diagonal of perfect calibration."""
    groups = [_values(series) for series in curves.series]
    numbers = [each for values in groups for value in values for each in (value.x, value.y, *(value.band or ()))]
    low = min(numbers, default=0)
    high = max(numbers, default=1)
    ticks = round_ticks(0 if 0 <= low <= high <= 1 else low, high)
    left = MARGIN + vertical_room(ticks, curves.y_label, SQUARE)
    keys, top = legend([series.label for series in curves.series], left, MARGIN, SQUARE)
    x = Axis(ticks[0], ticks[-1], ticks, left, left + SQUARE)
    y = Axis(ticks[0], ticks[-1], ticks, top + 6 + SQUARE, top + 6)
    scale, bottom = horizontal(x, y.start, curves.x_label)
    parts = [keys, vertical(y, x.start, x.end, curves.y_label), scale]
    parts.append(line((x.start, y.start), (x.end, y.end), stroke=MUTED, stroke_dasharray="4 4"))
    for index, values in enumerate(groups):
        if values:
            parts.append(group_line(index, *((x.at(each.x), y.at(each.y)) for each in values)))
        for each in values:
            if each.band:
                parts.append(line(*((x.at(each.x), y.at(end)) for end in each.band), stroke=colour(index)))
            parts.append(tag("circle", cx=x.at(each.x), cy=y.at(each.y), r=3.5, fill=colour(index), stroke="#fff"))
    points = "; ".join(f"{number(each.y, 2)} at {number(each.x, 2)}" for values in groups for each in values)
    description = f"Calibration plot of {curves.y_label} against {curves.x_label}: {points}."
    return _captioned(curves, x.end, bottom, parts, description)


def _values(series: Series) -> list[_Value]:
    return [
        _Value(x, y, (low, high) if is_drawable(low) and is_drawable(high) else None)
        for x, y, low, high in zip_longest(series.x, series.y, series.low, series.high)
        if is_drawable(x) and is_drawable(y)
    ]


def _time_axis(curves: Curves, times: Sequence[float], left: float) -> Axis:
    marked = sorted({time for time in curves.at_risk_times if is_drawable(time)})
    low = min([0, *marked, *times])
    high = max([0, *marked, *times])
    ticks = round_ticks(low, high)
    if len(marked) < 2:
        return Axis(ticks[0], ticks[-1], marked if curves.at_risk else ticks, left, left + PLOT_WIDTH)
    return Axis(low, high, marked, left, left + PLOT_WIDTH)


def staircase(points: Sequence[Point]) -> list[Point]:
    """The corners of a step function through these points."""
    return [points[0], *(corner for (_, before), (x, y) in pairwise(points) for corner in ((x, before), (x, y)))]


def _bands(values: Sequence[_Value], x: Axis, y: Axis) -> Iterator[str]:
    """The outline of each run of steps that have limits. A step's limits hold until the next step."""
    for has_band, run in groupby(pairwise([*values, *values[-1:]]), lambda pair: pair[0].band is not None):
        if has_band:
            edges = [(x.at(time), value.band) for value, after in run if value.band for time in (value.x, after.x)]
            upper = [(at, y.at(band[1])) for at, band in edges]
            yield trace([*upper, *((at, y.at(band[0])) for at, band in reversed(edges))]) + "Z"


def _risk_table(
    curves: Curves, names: Sequence[Sequence[str]], x: Axis, shown: Sequence[float], top: float
) -> tuple[Markup, float]:
    parts = [text(MARGIN, top + 8, "Number at risk", font_weight="bold")]
    top += LINE + 5
    for index, (lines, counts) in enumerate(zip(names, curves.at_risk, strict=False)):
        parts.append(key(index, MARGIN, top, lines))
        for time, count in zip(curves.at_risk_times, counts, strict=False):
            if time in shown:
                label = "\u2013" if count is None else count_cell(count).text
                parts.append(text(x.at(time), top + LINE / 2, label, "middle"))
        top += LINE * len(lines) + 3
    return join(*parts), top


def _captioned(curves: Curves, right: float, bottom: float, parts: Sequence[Markup], description: str) -> Drawing:
    lines = wrapped(curves.caption, right) if curves.caption else []
    content = join(*parts, paragraph(MARGIN, bottom + 6, lines))
    height = bottom + 6 + LINE * len(lines) + MARGIN
    return Drawing(right + RIGHT_MARGIN, height, content, f"{description} {curves.caption}".strip())
