"""Draws the chart of docs/benchmarks.md from that page's table of speeds."""

import math
import re
from html import escape
from typing import Final

from tests.tools.manual import ROOT

PAGE: Final = ROOT / "docs" / "benchmarks.md"
CHART: Final = PAGE.with_suffix(".svg")
WIDTH: Final = 720
BARS_LEFT: Final = 260
BARS_WIDTH: Final = 410
TOP: Final = 34
ROW_HEIGHT: Final = 40


def write() -> None:
    """Replace the chart."""
    CHART.write_text(draw(PAGE.read_text("utf-8")), "utf-8")


def ratios(page: str) -> list[tuple[str, str, float]]:
    """The work, baseline and ratio in each row of the page's table of speeds."""
    section = page.partition("\n## Speed\n")[2].partition("\n## ")[0]
    rows = [line.strip("| ").split(" | ") for line in re.findall(r"^\|.*", section, re.MULTILINE)[2:]]
    return [(work, baseline, float(ratio.strip("*"))) for work, baseline, ratio in rows]


def draw(page: str) -> str:
    """An SVG image with a bar for each ratio, and a line at 1. Its white background also suits dark themes."""
    rows = ratios(page)
    unit = BARS_WIDTH / math.ceil(max(ratio for _, _, ratio in rows))
    height, one = TOP + ROW_HEIGHT * len(rows) + 8, BARS_LEFT + round(unit)
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
        'font-family="sans-serif" font-size="13" fill="#1f2328">',
        "<!-- Generated from the table in benchmarks.md by `scripts/docs`. -->",
        '<rect width="100%" height="100%" fill="#fff"/>',
        f'<text x="{one}" y="20" text-anchor="middle">← faster than the baseline · slower than the baseline →</text>',
    ]
    for index, (work, baseline, ratio) in enumerate(rows):
        top, length = TOP + ROW_HEIGHT * index, round(ratio * unit)
        lines += [
            f'<text x="12" y="{top + 16}">{escape(work)}</text>',
            f'<text x="12" y="{top + 31}" font-size="11" fill="#59636e">Baseline: {escape(baseline)}</text>',
            f'<rect x="{BARS_LEFT}" y="{top + 8}" width="{length}" height="22" fill="#4c78a8"/>',
            f'<text x="{BARS_LEFT + length + 6}" y="{top + 24}">{ratio:.2f}</text>',
        ]
    lines.append(f'<path d="M{one} {TOP - 6}V{height - 8}" stroke="#1f2328" stroke-dasharray="4 3"/>')
    return "\n".join([*lines, "</svg>", ""])
