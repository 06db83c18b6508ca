"""A card's charts, as inline SVG. Only basic arithmetic is used, so that every machine draws the same coordinates."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from node.app.documents.modelcard.markup import Html, join, runs, tag

WIDE: Final = 720
SQUARE: Final = 340
INK: Final = "#16324f"
GREY: Final = "#9aa5b1"
MISSED: Final = "#b3261e"
COLOURS: Final = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#8c6d31", "#7b61c9")
"""Mostly the palette of Okabe and Ito, which colour-blind readers can tell apart."""
DOTS_MAX: Final = 30

Point = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Series:
    """A line. It appears in the legend if it has a label."""

    label: str
    points: Sequence[Point]
    colour: str = INK
    width: str = "2.2"
    is_dashed: bool = False


@dataclass(frozen=True, slots=True)
class Axis:
    """A labelled axis from `low` to `high`."""

    label: str
    low: float
    high: float
    ticks: Sequence[float]

    def position(self, value: float, start: float, end: float) -> str:
        """The coordinate of a value, if the axis is drawn from `start` to `end`."""
        return f"{start + (end - start) * (value - self.low) / (self.high - self.low):.1f}"


def axis(label: str, low: float, high: float, *, integers: bool = False) -> Axis:
    """An axis that covers `low` to `high`, with ticks at multiples of 1, 2 or 5 times a power of ten."""
    span = max(high - low, abs(high) / 100) or 1.0
    exponent = int(f"{span / 6:e}".partition("e")[2])
    step = next(step for digit in (1, 2, 5, 10, 20) if (step := float(f"{digit}e{exponent}")) >= span / 6)
    step = max(step, 1.0) if integers else step
    first = math.floor(low / step + 1e-9)
    last = max(first + 1, math.ceil(high / step - 1e-9))
    return Axis(label, first * step, last * step, [index * step for index in range(first, last + 1)])


def line_chart(
    title: str,
    x: Axis,
    y: Axis,
    series: Sequence[Series],
    *,
    width: int = WIDE,
    marker: tuple[float, str] | None = None,
) -> Html:
    """A line chart with a caption and legend. `marker` is a labelled position on the x axis."""
    left, right, top, bottom = 62, width - 16, 22, 236
    parts = []
    for tick in y.ticks:
        at = y.position(tick, bottom, top)
        parts.append(tag("path", d=f"M{left} {at}H{right}", stroke="#e1e5ea"))
        parts.append(tag("text", f"{tick:.5g}", x=left - 8, y=at, dy=4, text_anchor="end"))
    parts.append(_x_axis(x, left, right, bottom))
    parts.append(
        tag("text", y.label, transform=f"translate(12 {(top + bottom) // 2}) rotate(-90)", text_anchor="middle")
    )
    if marker is not None:
        at = x.position(marker[0], left, right)
        parts.append(tag("path", d=f"M{at} {top - 4}V{bottom}", stroke=INK, stroke_dasharray="3 3"))
        parts.append(tag("text", marker[1], x=at, y=12, text_anchor="end" if float(at) > width / 2 else "start"))
    for line in series:
        points = [(x.position(a, left, right), y.position(b, bottom, top)) for a, b in line.points]
        stroke = {
            "stroke": line.colour,
            "stroke_width": line.width,
            "stroke_dasharray": "5 4" if line.is_dashed else "none",
        }
        parts.append(tag("polyline", points=" ".join(map(",".join, points)), fill="none", **stroke))
        if len(points) <= DOTS_MAX and not line.is_dashed:
            parts += [tag("circle", cx=a, cy=b, r=line.width, fill=line.colour) for a, b in points]
    return _figure(title, width, bottom + 42, parts, {line.label: line.colour for line in series if line.label})


def participation_chart(contributed: Mapping[str, Sequence[int]], rounds: int) -> Html:
    """One strip per member that shows the rounds in which its update was averaged."""
    ticks = axis("Round", 0, rounds, integers=True).ticks
    x = Axis("Round", 0.5, rounds + 0.5, [tick for tick in ticks if 1 <= tick <= rounds])
    left, right = 16 + 8 * max(map(len, contributed)), WIDE - 16
    parts = []
    for index, (org, numbers) in enumerate(contributed.items()):
        top = 4 + 20 * index
        parts.append(tag("text", org, x=left - 8, y=top + 11, text_anchor="end"))
        for first, last in runs(numbers):
            start, end = x.position(first - 0.5, left, right), x.position(last + 0.5, left, right)
            parts.append(tag("path", d=f"M{start} {top}H{end}v14H{start}z", fill=COLOURS[0]))
        # A missed round is thinner, to show in greyscale, and outlined, to show among thousands.
        for first, last in runs(set(range(1, rounds + 1)).difference(numbers)):
            start, end = x.position(first - 0.5, left, right), x.position(last + 0.5, left, right)
            parts.append(tag("path", d=f"M{start} {top + 6}H{end}v2H{start}z", fill=MISSED, stroke=MISSED))
    bottom = 6 + 20 * len(contributed)
    parts.append(_x_axis(x, left, right, bottom))
    return _figure("Participation by round", WIDE, bottom + 42, parts, {"Contributed": COLOURS[0], "Missed": MISSED})


def _x_axis(x: Axis, left: int, right: int, bottom: int) -> Html:
    parts = [tag("path", d=f"M{left} {bottom}H{right}", stroke=GREY)]
    for tick in x.ticks:
        at = x.position(tick, left, right)
        parts.append(tag("path", d=f"M{at} {bottom}v4", stroke=GREY))
        parts.append(tag("text", f"{tick:g}", x=at, y=bottom + 18, text_anchor="middle"))
    return join(*parts, tag("text", x.label, x=(left + right) // 2, y=bottom + 36, text_anchor="middle"))


def _figure(title: str, width: int, height: int, parts: Sequence[Html], legend: Mapping[str, str]) -> Html:
    lines = (Html(f"{part}\n") for part in parts)
    drawing = tag("svg", *lines, viewBox=f"0 0 {width} {height}", role="img", aria_label=title)
    keys = (tag("span", tag("i", style=f"border-color:{colour}"), label) for label, colour in legend.items())
    return tag("figure", tag("figcaption", title), drawing, tag("p", *keys, class_="legend"))
