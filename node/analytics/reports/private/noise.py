"""How much of a confidence interval is privacy noise."""

import math
from collections.abc import Iterable, Iterator
from typing import Final

from node.analytics.reports.numbers import percent, stable
from node.analytics.reports.report import Cell

NOISE_HEADING: Final = "noise share"
SWAMPED_FROM: Final = 0.75
"""The noise share at which an interval is four times as wide as without noise."""


def noise_share(se: float | None, noise_se: float | None) -> float | None:
    """The part of an interval's width that it would lose without noise. `se` includes the noise."""
    if se is None or noise_se is None or not 0 < se < math.inf:
        return None
    return 1 - math.sqrt(1 - min(noise_se / se, 1.0) ** 2)


def share_cell(share: float | None) -> Cell:
    """A cell under `NOISE_HEADING`."""
    return Cell(share, percent(share, 0))


def noise_fact(shares: Iterable[float | None]) -> tuple[str, str]:
    """Summarizes the noise shares of a result's main estimates."""
    known = [share for share in shares if share is not None]
    if not known:
        return "Noise", "all numbers include it"
    span = " to ".join(dict.fromkeys(percent(share, 0) for share in (min(known), max(known))))
    return "Noise", f"intervals and tests include it; it accounts for {span} of an interval's width"


def noise_warnings(shares: Iterable[float | None]) -> Iterator[str]:
    """A warning if noise dominates at least half of these estimates."""
    known = [share for share in shares if share is not None]
    if known and 2 * sum(stable(share) >= SWAMPED_FROM for share in known) >= len(known):
        yield (
            "Noise dominates this result, so a wide interval or a large p-value says little about the data. Use a "
            "larger --spend, fewer variables or groups, or an exact study."
        )
