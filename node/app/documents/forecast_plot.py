"""Plots predictions against actual values over time, with a panel for each group. It shows single rows."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain, pairwise
from statistics import median
from typing import Final

from node.analytics.reports.render.axes import TICK, Axis, round_ticks, vertical, vertical_room
from node.analytics.reports.render.drawing import LINE, MARGIN, Drawing, Point, colour, legend, line, text
from node.analytics.reports.render.markup import Markup, join, tag
from node.analytics.reports.render.svg import document
from node.learning.evaluation.reports import Trace

_WIDTH: Final = 960
_RIGHT: Final = _WIDTH - 70
"""Leaves room for half of the last tick's label."""
_HEIGHT: Final = 150
_PANEL_HEIGHT: Final = _HEIGHT + 4 * LINE
_TICKS: Final = 6
_GAP_STEPS: Final = 3
"""A line breaks where two rows are more than this many typical steps apart."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_TIME_FORMATS: Final = ((86_400, "%Y-%m-%d"), (60, "%Y-%m-%d %H:%M"))


def forecast_svg(label: str, traces: Sequence[Trace], level: float | None = None) -> str:
    """An SVG file. `label` names the vertical axes, and `level` is that of the traces' bands."""
    predicted = "predicted" if level is None else f"predicted, with its {100 * level:g}% interval"
    keys, top = legend(["actual", predicted], MARGIN, MARGIN, _WIDTH)
    panels = [_panel(label, trace, top + index * _PANEL_HEIGHT) for index, trace in enumerate(traces)]
    title = f"Actual and predicted {label}"
    return document(title, Drawing(_WIDTH, top + len(panels) * _PANEL_HEIGHT, join(keys, *panels), title))


def _panel(label: str, trace: Trace, top: float) -> Markup:
    times, actual, predicted = zip(*trace.points, strict=True)
    shown = [*actual, *predicted, *chain.from_iterable(trace.band)]
    ticks = round_ticks(min(shown), max(shown), steps=4)
    left = MARGIN + vertical_room(ticks, label, _HEIGHT)
    bottom = top + 1.5 * LINE + _HEIGHT
    y = Axis(ticks[0], ticks[-1], ticks, bottom, bottom - _HEIGHT)
    first = min(times)
    x = Axis(0, max(times) - first or 1, (), left, _RIGHT)
    pixels = [x.at(time - first) for time in times]
    parts = [text(left, top + LINE / 2, trace.group, font_weight="bold"), vertical(y, left, _RIGHT, label)]
    parts += _time_axis(pixels, _time_labels(times, is_dates=trace.is_dates), bottom)
    if trace.band:
        lower, upper = (list(zip(pixels, map(y.at, bound), strict=True)) for bound in zip(*trace.band, strict=True))
        parts += [_area([*below, *reversed(above)]) for below, above in zip(_runs(lower), _runs(upper), strict=True)]
    for index, values in enumerate((actual, predicted)):
        points = list(zip(pixels, map(y.at, values), strict=True))
        parts += [_stroke(run, colour(index)) for run in _runs(points)]
    return join(*parts)


def _time_axis(pixels: Sequence[float], labels: Sequence[str], y: float) -> Iterator[Markup]:
    yield line((pixels[0], y), (_RIGHT, y))
    free_from = 0.0
    for x, label in zip(pixels, labels, strict=True):
        if x >= free_from:
            yield join(line((x, y), (x, y + TICK)), text(x, y + LINE, label, "middle"))
            free_from = x + _RIGHT / _TICKS


def _time_labels(times: Sequence[float], *, is_dates: bool) -> list[str]:
    if not is_dates:
        return [f"{time:.15g}" for time in times]
    exact = (pattern for unit_s, pattern in _TIME_FORMATS if all(time % unit_s == 0 for time in times))
    pattern = next(exact, "%Y-%m-%d %H:%M:%S")
    return [(_EPOCH + timedelta(seconds=time)).strftime(pattern) for time in times]


def _runs(points: Sequence[Point]) -> list[list[Point]]:
    """Split a line at the gaps in its log."""
    distances = [x - previous for (previous, _), (x, _) in pairwise(points)]
    longest = _GAP_STEPS * median(distances or [0])
    runs = [[points[0]]]
    for point, distance in zip(points[1:], distances, strict=True):
        if distance > longest:
            runs.append([])
        runs[-1].append(point)
    return runs


def _area(points: Sequence[Point]) -> Markup:
    return tag("polygon", points=" ".join(f"{x:.1f},{y:.1f}" for x, y in points), fill=colour(1), fill_opacity=0.2)


def _stroke(points: Sequence[Point], ink: str) -> Markup:
    if len(points) > 1:
        return line(*points, stroke=ink, stroke_width=1.2)
    ((x, y),) = points
    return tag("circle", cx=x, cy=y, r=1.5, fill=ink)
