"""Finds exact order statistics from pooled counts of the values below chosen probes.

Every participant's daemon sees those counts, so the probes must not locate the extreme values:

- The search stays within the bounds that the printed mean and SD imply (Cantelli's inequality), which for quartiles are
  about 1.7 SD from the mean. It never follows an outlier.
- While a bracket may contain an extreme value, that side gets only the probes of a binary search, at multiples of
  powers of two. So the interval in which an extreme value is located is about as wide as its distance from the nearest
  wanted value, in steps of the grid. The only other probes are at the mean, and at zero if k rows are zero.
- A bracket is divided finely, which saves rounds, once it is free of extreme values or narrow: under 1/32 of the IQR,
  or under 1/4096 of both the SD and its own values.
"""

import math
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import Final

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import InconsistentSumsError

ROUNDS_MAX: Final = 64
"""Each round settles at least one bit of every order statistic."""
_NARROW_IQR: Final = 1 / 32
_NARROW_SD: Final = 1 / 4096
_HALF_BITS: Final = 32
_STEP_MAX: Final = 2.0**62


@dataclass(frozen=True, slots=True)
class Grid:
    """Numbers a column's possible values in order: the multiples of its resolution, or else all floats."""

    resolution: float | None

    def steps(self, values: ArrayLike) -> NDArray[np.int64]:
        """The numbers of the nearest possible values."""
        values = np.asarray(values, np.float64)
        if self.resolution is None:
            return np.asarray(np.abs(values).view(np.int64) * np.where(values < 0, -1, 1))
        return np.asarray(np.clip(np.rint(values / self.resolution), -_STEP_MAX, _STEP_MAX), np.int64)

    def value(self, step: int) -> float:
        """Invert `steps`."""
        if self.resolution is None:
            return math.copysign(np.int64(abs(step)).view(np.float64), step)
        # The decimal product is the number in the data file: 3 * 0.1 is not 0.3.
        return float(step * Fraction(repr(self.resolution)))


@dataclass(frozen=True, slots=True)
class Request:
    """What one round asks about one set of values."""

    probes: Sequence[int] = ()
    """Ascending steps, for each of which the sites count the values below it."""
    singles: Sequence[tuple[int, int]] = ()
    """Brackets that hold nothing but the wanted value. Its site sends its offset, in two halves."""

    @property
    def size(self) -> int:
        """The number of counts in an answer."""
        return len(self.probes) + 2 * len(self.singles)

    def answer(self, steps: NDArray[np.int64]) -> list[int]:
        """One site's counts."""
        bins = np.searchsorted(np.array(self.probes, np.int64), steps, side="right")
        answer: list[int] = np.bincount(bins, minlength=len(self.probes) + 1).cumsum()[:-1].tolist()
        for low, high in self.singles:
            inside = steps[(steps >= low) & (steps < high)]
            # False totals can make a bracket with several values pass for a single one.
            answer += divmod(int(inside[0]) - low if inside.size == 1 else 0, 1 << _HALF_BITS)
        return answer


@dataclass(frozen=True, slots=True)
class _Bracket:
    """An order statistic's step is in [low, high). At least `below` values are lower, and at least `above` higher."""

    low: int
    high: int
    below: int = 0
    above: int = 0


def type7_ranks(rows: int, probability: float) -> tuple[int, int, float]:
    """The two order statistics (from 0) between which R's default quantile lies, and the weight of the second."""
    position = (rows - 1) * probability
    return math.floor(position), math.ceil(position), position % 1


def has_rows_on_each_side(rows: int, probability: float, k: int) -> bool:
    """Whether at least k rows rank below the quantile, and k above it."""
    low, high, _ = type7_ranks(rows, probability)
    return high >= k and rows - 1 - low >= k


class RankSearch:
    """The search for some order statistics of one set of values."""

    def __init__(self, grid: Grid, rows: int, ranks: Iterable[int], mean: float, sd: float, extremes: int) -> None:
        """`sd` divides by `rows`. `extremes` is the number of values at each end that count as extreme."""
        self._grid, self._rows, self._sd, self._extremes = grid, rows, sd, extremes
        self._brackets = {}
        rounding = 1e-6 * sd + 1e-11 * abs(mean)
        for rank in ranks:
            down, up = sd * math.sqrt((rows - rank - 1) / (rank + 1)), sd * math.sqrt(rank / (rows - rank))
            low, top = grid.steps([mean - down - rounding, mean + up + rounding]).tolist()
            self._brackets[rank] = _Bracket(low, top + 1)

    def quantile(self, probability: float) -> float:
        """R's type 7 quantile, once `request` is empty."""
        first, second, weight = type7_ranks(self._rows, probability)
        low, high = (self._grid.value(self._brackets[rank].low) for rank in (first, second))
        return low if low == high else (1 - weight) * low + weight * high

    def request(self, limit: int) -> Request:
        """The next round's question, of at most `limit` counts. The limit is at least twice the number of ranks."""
        brackets = dict.fromkeys(bracket for bracket in self._brackets.values() if bracket.high - bracket.low > 1)
        singles, probes = [], set[int]()
        for bracket in brackets:
            if bracket.below + bracket.above == self._rows - 1:
                singles.append((bracket.low, bracket.high))
            else:
                probes.update(self._divide(bracket, limit // len(brackets)))
        return Request(sorted(probes), singles)

    def record(self, request: Request, totals: Sequence[int]) -> None:
        """Narrow the brackets by the sum of the sites' answers."""
        below, halves = totals[: len(request.probes)], totals[len(request.probes) :]
        if [*below, self._rows] != sorted([*below, self._rows]):
            raise InconsistentSumsError
        offsets = {
            single: (halves[2 * at] << _HALF_BITS) + halves[2 * at + 1] for at, single in enumerate(request.singles)
        }
        for rank, old in self._brackets.items():
            new, at = old, bisect_right(below, rank)
            if (offset := offsets.get((old.low, old.high))) is not None:
                new = replace(new, low=old.low + offset, high=min(old.high, old.low + offset + 1))
            if at > 0:
                new = replace(new, low=max(new.low, request.probes[at - 1]), below=max(new.below, below[at - 1]))
            if at < len(below):
                new = replace(new, high=min(new.high, request.probes[at]), above=max(new.above, self._rows - below[at]))
            if new.low >= new.high:
                raise InconsistentSumsError
            self._brackets[rank] = new

    def _divide(self, bracket: _Bracket, limit: int) -> Sequence[int]:
        low, high = bracket.low, bracket.high
        is_low_safe, is_high_safe = bracket.below >= self._extremes, bracket.above >= self._extremes
        probes = [_roundest(low, high)]
        if (is_low_safe and is_high_safe) or self._is_narrow(bracket):
            step = 1
            while (high - 1) // step - low // step > limit - 2:
                step *= 2
            # Round values, such as integers among floats, are at the lower end.
            return [*probes, low + 1, *range((low // step + 1) * step, high, step)]
        # Add the probes that a binary search would ask next if each answer pointed to the safe side.
        while (is_low_safe or is_high_safe) and len(probes) < limit:
            low, high = (low, probes[-1]) if is_low_safe else (probes[-1], high)
            if high - low == 1:
                break
            probes.append(_roundest(low, high))
        return probes

    def _is_narrow(self, bracket: _Bracket) -> bool:
        value, brackets = self._grid.value, self._brackets.values()
        spread = value(max(other.low for other in brackets)) - value(min(other.high for other in brackets))
        low, high = value(bracket.low), value(bracket.high)
        return high - low <= max(_NARROW_IQR * spread, _NARROW_SD * min(self._sd, abs(low)))


def _roundest(low: int, high: int) -> int:
    """The integer strictly between the two that is a multiple of the largest power of two."""
    if low < 0 < high:
        return 0
    shift = (low ^ high - 1).bit_length() - 1
    return high - 1 >> shift << shift
