"""A forest plot: each term's name, its interval, and the same numbers as text."""

import math
from statistics import median_low
from typing import Final

from node.analytics.reports.numbers import number, stable, with_interval
from node.analytics.reports.render.axes import Axis, horizontal, is_drawable, ratio_ticks, round_ticks
from node.analytics.reports.render.drawing import (
    INK,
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
from node.analytics.reports.render.markup import Markup, join, tag
from node.analytics.reports.report import Estimate, Forest

LABEL_WIDTH_MAX: Final = 260
PLOT_WIDTH: Final = 300
GAP: Final = 24
PADDING: Final = 7
INDENT: Final = 12
RATIO_MAX: Final = 1000
"""A ratio's axis ends here, and an interval that spans more than this factor does not widen it."""
OUTLIER_FACTOR: Final = 50


def draw_forest(forest: Forest) -> Drawing:
    """An interval that leaves the axis ends in an arrow. A reference level has a hollow marker."""
    null = 1 if forest.is_ratio else 0
    heading = f"{forest.x_label if forest.is_ratio else 'Estimate'} (95% CI)"
    labels = [wrapped(each.label.strip(" "), LABEL_WIDTH_MAX) for each in forest.estimates]
    texts = [estimate_text(each, null) for each in forest.estimates]
    left = MARGIN + INDENT + max([40, *(width_of(each) for lines in labels for each in lines)]) + GAP
    axis = forest_axis(forest, left)
    right = axis.end + GAP + max(width_of(heading) + 8, *map(width_of, texts), 0)
    y = top = MARGIN + LINE + 4.0
    parts = [
        text(MARGIN + 4, top - 11, "Term", font_weight="bold"),
        text(right - 4, top - 11, heading, "end", font_weight="bold"),
    ]
    for index, (estimate, lines, numbers) in enumerate(zip(forest.estimates, labels, texts, strict=True)):
        height = LINE * len(lines) + PADDING
        if index % 2:
            parts.append(tag("rect", x=MARGIN, y=y, width=right - MARGIN, height=height, fill="#f3f4f6"))
        x = MARGIN + 4 + (INDENT if estimate.label.startswith(" ") else 0)
        parts += [paragraph(x, y + PADDING / 2, lines), draw_estimate(estimate, axis, y + height / 2)]
        parts.append(text(right - 4, y + height / 2, numbers, "end"))
        y += height
    scale, bottom = horizontal(axis, y + 4, axis_label(forest))
    parts += [line((MARGIN, top), (right, top)), scale]
    parts.append(line((axis.at(null), top), (axis.at(null), y + 4), stroke=MUTED, stroke_dasharray="3 3"))
    rows = "; ".join(f"{each.label.strip(' ')}: {said}" for each, said in zip(forest.estimates, texts, strict=True))
    return Drawing(right + MARGIN, bottom + MARGIN, join(*parts), f"Forest plot. {forest.x_label}. {rows}.")


def forest_axis(forest: Forest, left: float) -> Axis:
    """An axis that covers no effect, and all but the widest intervals."""
    ticks = ratio_ticks(*_ratio_range(forest)) if forest.is_ratio else round_ticks(*_linear_range(forest))
    return Axis(ticks[0], ticks[-1], ticks, left, left + PLOT_WIDTH, forest.is_ratio)


def axis_label(forest: Forest) -> str:
    """The text below the axis."""
    return f"{forest.x_label} (log scale)" if forest.is_ratio else forest.x_label


def estimate_text(estimate: Estimate, null: float) -> str:
    """The numbers beside a row. `null` is the value of no effect."""
    if estimate.low is None and estimate.high is None:
        return "Reference" if estimate.value == null else number(estimate.value)
    return with_interval(estimate.value, estimate.low, estimate.high)


def _ratio_range(forest: Forest) -> tuple[float, float]:
    values = [1.0]
    for each in forest.estimates:
        if is_drawable(each.low) and is_drawable(each.high) and 0 < each.high <= RATIO_MAX * each.low:
            values += [each.low, each.high]
        elif is_drawable(each.value) and 1 / RATIO_MAX <= each.value <= RATIO_MAX:
            values.append(each.value)
    low = max(min(values), 1 / RATIO_MAX)
    high = min(max(values), RATIO_MAX)
    return (0.5, 2) if low == high else (low, high)


def _linear_range(forest: Forest) -> tuple[float, float]:
    intervals = [(each.low, each.high) for each in forest.estimates if is_drawable(each.low) and is_drawable(each.high)]
    limit = OUTLIER_FACTOR * median_low([max(abs(low), abs(high)) for low, high in intervals] or [0])
    # One huge interval around zero says little, and would squeeze all others into a point.
    values = [end for low, high in intervals if high - low <= limit or not low < 0 < high for end in (low, high)]
    values = values or [each.value for each in forest.estimates if is_drawable(each.value)]
    return min([0, *values]), max([0, *values])


def draw_estimate(estimate: Estimate, axis: Axis, y: float) -> Markup:
    """An interval with its marker."""
    if math.isnan(estimate.value):
        return join()
    parts = [draw_whiskers(estimate, axis, y)]
    if axis.low <= stable(estimate.value) <= axis.high:
        x = axis.at(estimate.value)
        fill = INK if _ends(estimate) else "#fff"
        parts.append(tag("rect", x=x - 3.5, y=y - 3.5, width=7, height=7, fill=fill, stroke=INK))
    return join(*parts)


def draw_whiskers(estimate: Estimate, axis: Axis, y: float) -> Markup:
    """An interval alone."""
    parts = []
    ends = _ends(estimate)
    if len(ends) == 2:
        parts.append(line((axis.at(ends[0]), y), (axis.at(ends[1]), y), stroke_width=1.4))
    for end in ends:
        x = axis.at(end)
        if axis.low <= end <= axis.high:
            parts.append(line((x, y - 3), (x, y + 3), stroke_width=1.2))
        else:
            base = x + (7 if end < axis.low else -7)
            parts.append(tag("path", d=trace([(x, y), (base, y - 4), (base, y + 4)]) + "Z"))
    return join(*parts)


def _ends(estimate: Estimate) -> list[float]:
    return [stable(end) for end in (estimate.low, estimate.high) if end is not None and not math.isnan(end)]
