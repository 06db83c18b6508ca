"""Histograms, one panel for each group over a common axis. A bar's area is proportional to its count."""

from collections.abc import Sequence
from itertools import pairwise
from statistics import median_low
from typing import Final, NamedTuple

from node.analytics.reports.numbers import plain, stable
from node.analytics.reports.render.axes import (
    SPAN_MIN,
    Axis,
    horizontal,
    is_drawable,
    round_ticks,
    vertical,
    vertical_room,
)
from node.analytics.reports.render.drawing import (
    LINE,
    MARGIN,
    MUTED,
    Drawing,
    colour,
    paragraph,
    text,
    width_of,
    wrapped,
)
from node.analytics.reports.render.markup import Markup, coordinate, join, tag
from node.analytics.reports.report import HIDDEN_COUNT, Bars, Histograms

PLOT_WIDTH: Final = 560
OPEN_SHARE_MIN: Final = 1 / 15
"""An unbounded bin takes at least this share of the axis."""
OPEN_NOTE: Final = "A dashed bar holds all rows below or above its edge; its width is arbitrary."


class _Bin(NamedTuple):
    low: float
    high: float
    rows: int
    name: str
    is_open: bool

    @property
    def shown_rows(self) -> int:
        return 0 if self.rows == HIDDEN_COUNT else self.rows

    @property
    def description(self) -> str:
        return f"{self.name}: hidden" if self.rows == HIDDEN_COUNT else f"{self.name}: {self.rows:,}"


def draw_histograms(figure: Histograms, *, with_note: bool) -> Drawing:
    """With bins of unequal width, the height is the number of rows per typical bin. The note is `OPEN_NOTE`."""
    edges = sorted({edge for bars in figure.groups for edge in bars.edges if is_drawable(edge)}) or [0.0]
    unit = median_low([stable(high - low) for low, high in pairwise(edges) if high - low > SPAN_MIN] or [1.0])
    unit = max(unit, max(map(abs, edges)) / 1e9)
    reach = max(unit, (edges[-1] - edges[0]) * OPEN_SHARE_MIN)
    groups = [_bins(bars, reach) for bars in figure.groups]
    bins = [each for group in groups for each in group]
    is_even = all(each.is_open or stable((each.high - each.low) / unit) == 1 for each in bins)
    y_label = "Rows" if is_even else f"Rows per {plain(unit)}"
    heights = [
        [each.shown_rows * (1 if is_even else unit / (each.high - each.low)) for each in group] for group in groups
    ]
    height = _panel_height(len(groups))
    steps = 5 if height > 100 else 3
    scales = [round_ticks(0, max([0, *each]), steps, step_min=1 if is_even else 0) for each in heights]
    left = MARGIN + max([0, *(vertical_room(ticks, y_label, height) for ticks in scales)])
    low = min([edges[0], *(each.low for each in bins)])
    high = max([edges[0] + unit, *(each.high for each in bins)])
    x = Axis(low, high, edges, left, left + PLOT_WIDTH)
    parts = []
    top = float(MARGIN)
    marks: list[Markup] = []
    for index, bars in enumerate(figure.groups):
        title = wrapped(bars.label, PLOT_WIDTH) if len(groups) > 1 else []
        parts.append(paragraph(left, top, title, font_weight="bold"))
        top += LINE * len(title) + LINE
        y = Axis(0, scales[index][-1], scales[index], top + height, top)
        scale, top = horizontal(x, y.start, figure.x_label if index == len(groups) - 1 else "")
        parts += [vertical(y, x.start, x.end, y_label), _bars(index, groups[index], heights[index], x, y), scale]
        marks += [_hidden_mark(each, x, y) for each in groups[index] if each.rows == HIDDEN_COUNT]
        top += 6
    if with_note:
        parts.append(paragraph(left, top, [OPEN_NOTE], fill=MUTED))
        top += LINE
    counts = " ".join(
        f"{bars.label}: {'; '.join(each.description for each in group)}."
        for bars, group in zip(figure.groups, groups, strict=True)
    )
    return Drawing(x.end + 36, top + MARGIN, join(*parts, *marks), f"Histogram of {figure.x_label}. {counts}")


def _panel_height(panels: int) -> int:
    if panels == 1:
        return 260
    return 150 if panels <= 3 else 90


def _hidden_mark(hidden: _Bin, x: Axis, y: Axis) -> Markup:
    """A star above the middle of an empty bar, as its rounded coordinates place it."""
    left = float(coordinate(x.at(hidden.low)))
    width = float(coordinate(x.at(hidden.high) - x.at(hidden.low)))
    return text(left + width / 2, y.start - 7, "*", "middle")


def _bins(bars: Bars, reach: float) -> list[_Bin]:
    bins = []
    for (low, high), rows in zip(pairwise(bars.edges), bars.counts, strict=False):
        if is_drawable(low) and is_drawable(high):
            if high - low > SPAN_MIN:
                bins.append(_Bin(low, high, rows, f"{plain(low)} to {plain(high)}", is_open=False))
        elif is_drawable(high):
            bins.append(_Bin(high - reach, high, rows, f"below {plain(high)}", is_open=True))
        elif is_drawable(low):
            bins.append(_Bin(low, low + reach, rows, f"{plain(low)} or more", is_open=True))
        else:
            bins.append(_Bin(0, reach, rows, "all values", is_open=True))
    return bins


def _bars(index: int, bins: Sequence[_Bin], heights: Sequence[float], x: Axis, y: Axis) -> Markup:
    shapes = []
    counts = []
    for each, height in zip(bins, heights, strict=True):
        left = x.at(each.low)
        width = x.at(each.high) - x.at(each.low)
        top = y.at(height)
        if each.is_open:
            style = {"fill_opacity": "0.25", "stroke": colour(index), "stroke_dasharray": "3 2"}
        else:
            style = {"fill_opacity": "0.85", "stroke": "#fff" if width > 4 else "none"}
        shapes.append(tag("rect", x=left, y=top, width=width, height=y.start - top, fill=colour(index), **style))
        if each.shown_rows and width_of(f"{each.rows:,}") * 0.85 <= width:
            counts.append(text(left + width / 2, top - 7, f"{each.rows:,}", "middle", font_size=10, fill=MUTED))
    return join(*shapes, *counts)
