"""A learning curve as an SVG file for the manual."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

WIDTH, HEIGHT = 760, 300
LEFT, RIGHT, TOP, BOTTOM = 56, 740, 56, 252
"""The edges of the plot."""
STEPS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.2)
LINES_MAX = 6
"""Of the vertical scale."""
# Each line differs from the others by its pattern, too, so that nobody needs the colours.
FEDERATED = 'stroke="#1d4ed8" stroke-width="2.5"'
CENTRALIZED = 'stroke="#1f2933" stroke-width="1.5" stroke-dasharray="10 5"'
LOCAL_ONLY = 'stroke="#b45309" stroke-width="2" stroke-dasharray="2 4"'


@dataclass(frozen=True, slots=True)
class Curve:
    """Areas under the ROC curve, on the held-out rows of all members."""

    name: str
    federated: tuple[float, ...]
    """The shared model after each training round."""
    centralized: float
    """The centralized baseline."""
    local_only: float
    """The members' own models, on average."""


def draw(curve: Curve) -> str:
    """The whole file."""
    last = len(curve.federated)
    ticks = _ticks((*curve.federated, curve.centralized, curve.local_only))
    points = [(_x(number, last), _y(area, ticks)) for number, area in enumerate(curve.federated, 1)]
    said = ", ".join(f"{area:.3f}" for area in curve.federated)
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" '
            'aria-labelledby="title text" font-family="Helvetica, Arial, DejaVu Sans, sans-serif" font-size="13">',
            f'  <title id="title">The scenario {curve.name}: AUC by training round</title>',
            f'  <desc id="text">Federated, by round: {said}. Centralized: {curve.centralized:.3f}. '
            f"Local-only, mean: {curve.local_only:.3f}.</desc>",
            f'  <rect width="{WIDTH}" height="{HEIGHT}" rx="10" fill="#ffffff"/>',
            '  <g fill="#1f2933">',
            *_key(curve),
            *(_scale_line(tick, _y(tick, ticks)) for tick in ticks),
            *(
                f'    <text x="{_x(number, last):.1f}" y="{BOTTOM + 20}" text-anchor="middle">{number}</text>'
                for number in range(1, last + 1)
            ),
            f'    <text x="{(LEFT + RIGHT) / 2:.0f}" y="{BOTTOM + 39}" text-anchor="middle">training round</text>',
            "  </g>",
            f'  <path d="M{LEFT} {_y(curve.centralized, ticks):.1f}H{RIGHT}" {CENTRALIZED}/>',
            f'  <path d="M{LEFT} {_y(curve.local_only, ticks):.1f}H{RIGHT}" {LOCAL_ONLY}/>',
            f'  <path d="M{"L".join(f"{x:.1f} {y:.1f}" for x, y in points)}" fill="none" {FEDERATED}/>',
            *(f'  <circle cx="{x:.1f}" cy="{y:.1f}" r="4" fill="#1d4ed8"/>' for x, y in points),
            "</svg>",
            "",
        )
    )


def _key(curve: Curve) -> list[str]:
    """What each line is, with its last value: above the plot, where nothing can cover it."""
    lines = (
        (LEFT, FEDERATED, f"federated: {curve.federated[-1]:.3f}"),
        (216, CENTRALIZED, f"centralized: {curve.centralized:.3f}"),
        (462, LOCAL_ONLY, f"local-only, mean: {curve.local_only:.3f}"),
    )
    found = [
        f'    <text x="{LEFT - 8}" y="28.5" text-anchor="end">AUC</text>',
        f'    <circle cx="{LEFT + 14}" cy="24" r="4" fill="#1d4ed8"/>',
    ]
    for x, line, label in lines:
        found.append(f'    <path d="M{x} 24h28" {line}/>')
        found.append(f'    <text x="{x + 35}" y="28.5">{label}</text>')
    return found


def _scale_line(area: float, y: float) -> str:
    return (
        f'    <path d="M{LEFT} {y:.1f}H{RIGHT}" stroke="#d5dbe1"/>'
        f'<text x="{LEFT - 8}" y="{y + 4.5:.1f}" text-anchor="end">{area:.3f}</text>'
    )


def _ticks(areas: Sequence[float]) -> list[float]:
    """Round numbers from below the lowest area to above the highest, a few of them."""
    for step in STEPS:
        first, last = math.floor(min(areas) / step), math.ceil(max(areas) / step)
        if last - first < LINES_MAX:
            break
    return [number * step for number in range(first, max(last, first + 1) + 1)]


def _x(number: int, last: int) -> float:
    return LEFT + 16 + (RIGHT - LEFT - 32) * (number - 1) / max(1, last - 1)


def _y(area: float, ticks: Sequence[float]) -> float:
    return BOTTOM - (BOTTOM - TOP) * (area - ticks[0]) / (ticks[-1] - ticks[0])
