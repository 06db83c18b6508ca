"""Linear and logarithmic axes with round ticks."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, TypeGuard

from node.analytics.reports.numbers import plain, stable
from node.analytics.reports.render.drawing import GRID, LINE, line, paragraph, text, width_of, wrapped
from node.analytics.reports.render.markup import Markup, coordinate, join, tag

VALUE_MAX: Final = 1e100
SPAN_MIN: Final = 1e-100
TICK: Final = 5


def is_drawable(value: float | None) -> TypeGuard[float]:
    """Whether a value is a number that arithmetic on coordinates cannot overflow with."""
    return value is not None and abs(value) < VALUE_MAX


@dataclass(frozen=True, slots=True)
class Axis:
    """Maps the values from `low` to `high` to the pixels from `start` to `end`."""

    low: float
    high: float
    ticks: Sequence[float]
    start: float
    end: float
    is_logarithmic: bool = False

    @property
    def labels(self) -> dict[float, str]:
        """Each tick's text."""
        return dict(
            zip(self.ticks, map(plain, self.ticks) if self.is_logarithmic else _aligned(self.ticks), strict=True)
        )

    def at(self, value: float) -> float:
        """The pixel of a value, or of the end that it lies beyond."""
        value = min(max(stable(value), self.low), self.high)
        if self.is_logarithmic:
            share = math.log(value / self.low) / math.log(self.high / self.low)
        else:
            share = (value - self.low) / (self.high - self.low)
        return self.start + (self.end - self.start) * share


def round_ticks(low: float, high: float, steps: int = 6, *, step_min: float = 0) -> list[float]:
    """At least two multiples of 1, 2 or 5 times a power of ten, which cover `low` to `high`."""
    low = stable(low)
    high = stable(high)
    span = max(high - low, abs(high) / 1e6)
    least = stable((span if span > SPAN_MIN else 1) / steps)
    exponent = int(f"{least:e}".partition("e")[2])
    step = max(step_min, next(step for digit in (1, 2, 5, 10) if (step := float(f"{digit}e{exponent}")) >= least))
    first = math.floor(low / step + 1e-6)
    return [stable(index * step) for index in range(first, max(first + 1, math.ceil(high / step - 1e-6)) + 1)]


def ratio_ticks(low: float, high: float) -> list[float]:
    """Ticks for a logarithmic axis that covers `low` to `high`, which lie between 1e-9 and 1e9, and around 1."""
    low = stable(low)
    high = stable(high)
    if high / low <= 3:
        return round_ticks(low, high)
    digits = (1, 2, 5) if high / low <= 300 else (1,)
    ticks = [float(f"{digit}e{exponent}") for exponent in range(-9, 10) for digit in digits]
    first = max(tick for tick in ticks if tick <= low)
    last = min(tick for tick in ticks if tick >= high)
    return [tick for tick in ticks if first <= tick <= last]


def spaced(axis: Axis, room: float = 0) -> list[float]:
    """The ticks whose labels do not overlap, and are at least `room` pixels apart."""
    room = max([room, *(width_of(name) + 6 for name in axis.labels.values())])
    kept: list[float] = []
    for tick in axis.ticks:
        if not kept or stable(axis.at(tick) - axis.at(kept[-1])) >= room:
            kept.append(tick)
    return kept


def horizontal(axis: Axis, y: float, label: str, room: float = 0) -> tuple[Markup, float]:
    """An axis below a plot, and where its label ends."""
    lines = wrapped(label, axis.end - axis.start) if label else []
    labels = axis.labels
    return join(
        line((axis.start, y), (axis.end, y)),
        *(line((axis.at(tick), y), (axis.at(tick), y + TICK)) for tick in axis.ticks),
        *(text(axis.at(tick), y + 14, labels[tick], "middle") for tick in spaced(axis, room)),
        paragraph((axis.start + axis.end) / 2, y + 26, lines, "middle"),
    ), y + 26 + LINE * len(lines)


def vertical_room(ticks: Sequence[float], label: str, height: float) -> float:
    """The width that `vertical` needs."""
    return max(map(width_of, _aligned(ticks))) + 16 + LINE * len(wrapped(label, height))


def vertical(axis: Axis, left: float, right: float, label: str) -> Markup:
    """An axis to the left of a plot, with grid lines across it."""
    parts = []
    for tick, name in axis.labels.items():
        y = axis.at(tick)
        parts += [line((left, y), (right, y), stroke=GRID), line((left - TICK, y), (left, y))]
        parts.append(text(left - 8, y, name, "end"))
    height = axis.start - axis.end
    x = left - vertical_room(axis.ticks, label, height)
    middle = (axis.start + axis.end) / 2
    turn = f"translate({coordinate(x)} {coordinate(middle)}) rotate(-90)"
    title = tag("g", paragraph(0, 0, wrapped(label, height), "middle"), transform=turn)
    return join(*parts, line((left, axis.start), (left, axis.end)), title)


def _aligned(ticks: Sequence[float]) -> list[str]:
    """Labels with the same number of decimals."""
    names = [plain(tick) for tick in ticks]
    if any("e" in name for name in names):
        return names
    decimals = max((len(name.partition(".")[2]) for name in names), default=0)
    return [f"{tick:z.{decimals}f}" for tick in ticks]
