"""A private Table 1.

Histograms zoom in on each numeric variable, and then measure its tails. A row's centred and scaled values then form one
vector with the indicators of its levels. Few rows are extreme in several variables, so that vector can be clipped to a
norm that is far below the worst case. Without numeric variables, only the first and the last two rounds remain.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from node.analytics.private.cells import Indices, check_size, group_codes, group_names
from node.analytics.private.procedure import Forecast, NoisySum, NoisyTotal, PrivateProcedure, Steps, Vectors
from node.analytics.private.scaling import BINS_MAX, OCTAVES, Bulk, Floats, bins_of, find_bulk, find_reach, first_edges
from node.analytics.queries.table1 import check_table1
from node.analytics.spec.descriptive import Table1
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result

_WEIGHTS: Final = {"groups": 4, "states": 8, "norms": 4, "sums": 38}
_NUMERIC_WEIGHTS: Final = {"zoom": 7, "histograms": 16, "tails": 8, "squares": 11, "clipped": 4}
"""How the sums divide the cost. Those for numeric variables get less if many variables are categorical."""
_SCALED_MAX: Final = 1.25
"""Scaled values are clipped to this, and no vector is clipped to less."""
_SCALE_MIN: Final = 2.5
"""In widths of the bulk: about four standard deviations. It keeps ordinary values from adding much to the norm."""
_NORMS: Final = np.cumprod(np.full(24, math.sqrt(math.sqrt(2)))) * (_SCALED_MAX / math.sqrt(2))


@dataclass(frozen=True, slots=True)
class _States:
    """A variable's levels and missing values. A numeric variable has one level."""

    name: str
    size: int
    reference: int = 0
    """The most common state. It has no indicator, because it follows from the group's size."""
    weight: float = 1.0

    def of(self, frame: Frame) -> Indices:
        codes = frame.codes[self.name].astype(np.int64) if self.name in frame.codes else 0
        return np.where(frame.present(self.name), codes, self.size - 1)

    def fitted(self, counts: Sequence[float], total: float) -> _States:
        """Common states have a larger sampling error, so they can bear more noise than rare ones."""
        reference = int(np.argmax(counts))
        others = min(max(1 - counts[reference] / max(total, 1), 0), 0.5)
        return replace(self, reference=reference, weight=1 / max(1, 4 * math.sqrt(others * (1 - others))))


@dataclass(frozen=True, slots=True)
class _Window:
    """The part of a numeric variable's range to which its values are clipped."""

    name: str
    low: float
    high: float
    centre: float
    scale: float

    @staticmethod
    def around(name: str, bulk: Bulk, reach: float) -> _Window:
        scale = max(reach / _SCALED_MAX, min(_SCALE_MIN * (bulk.upper - bulk.lower), 2 * bulk.extent))
        low, high = bulk.centre - _SCALED_MAX * scale, bulk.centre + _SCALED_MAX * scale
        if reach >= bulk.extent:
            low, high = bulk.low, bulk.high
        return _Window(name, max(low, bulk.low), min(high, bulk.high), bulk.centre, scale)

    def scaled(self, frame: Frame) -> Floats:
        values = (np.clip(frame.numbers[self.name], self.low, self.high) - self.centre) / self.scale
        return np.where(np.isnan(values), 0.0, values)

    def side(self, frame: Frame) -> Indices:
        values = frame.numbers[self.name]
        return np.where(values < self.low, 0, np.where(values > self.high, 1, -1))


class PrivateTable1(PrivateProcedure):
    """The result has each group's noisy counts, sums, sums of squares and histograms."""

    def __init__(self, analysis: Analysis) -> None:
        super().__init__(analysis)
        assert isinstance(analysis.query, Table1)
        self._by, self._groups = analysis.query.by, len(group_names(analysis, analysis.query.by))
        check_table1(analysis.query)
        names = analysis.query.variables
        self._ranges = {name: self.range_of(name) for name in names if analysis.is_numeric(name)}
        self._states = [_States(name, 2 if name in self._ranges else len(analysis.levels(name)) + 1) for name in names]
        self._width = sum(each.size for each in self._states)
        part = math.sqrt(len(self._ranges) / len(names))
        weights = _WEIGHTS | {name: weight * part for name, weight in _NUMERIC_WEIGHTS.items()}
        self._shares = {name: weight / math.fsum(weights.values()) for name, weight in weights.items()}
        check_size(self._groups * (self._width + len(self._ranges) * BINS_MAX))

    @property
    def lengths(self) -> tuple[int, ...]:
        groups, numeric = self._groups, len(self._ranges)
        zoom = (numeric * BINS_MAX, numeric * BINS_MAX * groups, numeric * OCTAVES) if numeric else ()
        last = groups * (self._width + 2 * numeric) + 2 * numeric
        return (groups + self._width + numeric * BINS_MAX, *zoom, len(_NORMS), last)

    def forecast(self, units: int) -> list[Forecast]:
        """For equal groups, and variables that are neither skewed nor strongly correlated."""
        rows = max(units / self._groups, 1)
        noise_sd = self.noise_sd(math.sqrt(1.5 + len(self._states) / 8), self._shares["sums"]) / rows
        return [
            Forecast(f"mean of {each.name}, in SDs", 4.5 * noise_sd, 1 / math.sqrt(rows))
            if each.name in self._ranges
            else Forecast(f"a proportion of {each.name} near 0.5", 2.5 * noise_sd, 0.5 / math.sqrt(rows))
            for each in self._states
        ]

    def steps(self) -> Steps[Result]:
        sizes, states, bulks, present = yield from self._survey()
        numeric: dict[str, Result] = {}
        windows: list[_Window] = []
        if bulks:
            bulks, _ = yield from self._zoom(bulks, present, "zoom", None)
            bulks, numeric = yield from self._zoom(bulks, present, "histograms", self._by)
            windows = yield from self._choose_windows(bulks)
        norm = yield from self._choose_norm(states, windows)
        size = self._width + len(windows)
        first = NoisySum(
            self._groups * size, norm, self._shares["sums"], lambda frame: self._vectors(frame, states, windows)
        )
        sums, *others = yield (first, *self._spread_sums(windows, norm))
        *indicators, values = np.split(sums.values.reshape(-1, size), np.cumsum([each.size for each in states]), axis=1)
        for at, window in enumerate(windows):
            numeric[window.name] |= _moments(window, at, NoisyTotal(values, sums.sd), *others)
        return {
            "by": self._by,
            "groups": list(group_names(self.analysis, self._by)),
            "counts": sizes.values.tolist(),
            "noise_sd": sizes.sd,
            "variables": [
                _state_counts(each, NoisyTotal(own, sums.sd), sizes) | numeric.get(each.name, {})
                for each, own in zip(states, indicators, strict=True)
            ],
        }

    def _survey(self) -> Steps[tuple[NoisyTotal, list[_States], dict[str, Bulk], dict[str, float]]]:
        """The groups' sizes, the variables' states, and each numeric variable's bulk and number of values."""
        edges = {name: first_edges(*bounds, 0) for name, bounds in self._ranges.items()}
        starts = np.cumsum([0, *(each.size + BINS_MAX * (each.name in edges) for each in self._states)]).tolist()

        def cells(each: _States, frame: Frame) -> Indices:
            if each.name not in edges:
                return each.of(frame)
            return np.where(frame.present(each.name), 2 + bins_of(edges[each.name], frame.numbers[each.name]), 1)

        def vectors(frame: Frame) -> Vectors:
            return np.column_stack([cells(each, frame) for each in self._states]) + starts[:-1], 1.0

        sizes, pooled = yield (
            NoisySum(self._groups, 1.0, self._shares["groups"], lambda frame: (group_codes(frame, self._by), 1.0)),
            NoisySum(starts[-1], math.sqrt(len(self._states)), self._shares["states"], vectors),
        )
        total, states, bulks, present = math.fsum(sizes.values), [], {}, {}
        for each, counts in zip(self._states, np.split(pooled.values, starts[1:-1]), strict=True):
            if each.name in edges:
                counts[0] = present[each.name] = total - max(float(counts[1]), 0)
                bulks[each.name] = find_bulk(edges[each.name], counts[2:], present[each.name])
            states.append(each.fitted(counts[: each.size].tolist(), total))
        return sizes, states, bulks, present

    def _zoom(
        self, bulks: Mapping[str, Bulk], present: Mapping[str, float], part: str, by: str | None
    ) -> Steps[tuple[dict[str, Bulk], dict[str, Result]]]:
        """Better bulks, and the groups' histograms over the given ones."""
        groups, norm = len(group_names(self.analysis, by)), math.sqrt(len(bulks))
        sd = self.noise_sd(norm, self._shares[part])
        edges = {name: bulk.edges(present[name] / groups / sd) for name, bulk in bulks.items()}

        def cells(name: str, frame: Frame) -> Indices:
            bins = group_codes(frame, by) * BINS_MAX + bins_of(edges[name], frame.numbers[name])
            return np.where(frame.present(name), bins, -1)

        (total,) = yield (self._tally(groups * BINS_MAX, norm, part, cells),)
        better, histograms = {}, {}
        for (name, own), counts in zip(edges.items(), total.values.reshape(-1, groups, BINS_MAX), strict=True):
            better[name] = find_bulk(own, np.cumsum(counts, axis=0)[-1], present[name])
            used = counts[:, : len(own) - 1].tolist()
            histograms[name] = {"edges": own.tolist(), "histograms": used, "histogram_sd": total.sd}
        return better, histograms

    def _choose_windows(self, bulks: Mapping[str, Bulk]) -> Steps[list[_Window]]:
        octaves = {name: bulk.octaves() for name, bulk in bulks.items()}

        def cells(name: str, frame: Frame) -> Indices:
            distances = np.abs(self.clipped(frame, name) - bulks[name].centre)
            return np.where(frame.present(name), np.searchsorted(octaves[name], distances) - 1, -1)

        # About a third of the values are outside the bulk.
        (total,) = yield (self._tally(OCTAVES, math.sqrt(max(len(bulks) / 3, 1)), "tails", cells),)
        return [
            _Window.around(name, bulk, find_reach(bulk, counts, total.sd))
            for (name, bulk), counts in zip(bulks.items(), total.values.reshape(-1, OCTAVES), strict=True)
        ]

    def _choose_norm(self, states: Sequence[_States], windows: Sequence[_Window]) -> Steps[float]:
        """The smallest norm for which the weight that clipping takes from the rows is within the noise."""

        def cells(frame: Frame) -> Vectors:
            values = self._vectors(frame, states, windows)[1]
            return np.searchsorted(_NORMS[:-1] * _NORMS[:-1], np.cumsum(values * values, axis=1)[:, -1]), 1.0

        (total,) = yield (NoisySum(len(_NORMS), 1.0, self._shares["norms"], cells),)
        peaks = [max(each.high - each.centre, each.centre - each.low) / each.scale for each in windows]
        worst = math.sqrt(math.fsum(peak * peak for peak in (*peaks, *(each.weight for each in states))))
        counts = total.values[: np.searchsorted(_NORMS, worst) + 1]
        common = np.flatnonzero(counts > 3 * total.sd)
        for at in range(max(int(common[-1]), 1), len(counts)) if common.size else ():
            # Correlated variables spread many rows thinly over the larger norms.
            lost = 1 - _NORMS[at] / _NORMS[at : len(counts)]
            if math.fsum(lost * counts[at:]) <= 2 * total.sd * math.sqrt(math.fsum(lost * lost)):
                return min(float(_NORMS[at]), worst)
        return worst

    def _vectors(self, frame: Frame, states: Sequence[_States], windows: Sequence[_Window]) -> tuple[Indices, Floats]:
        """In the part for its group, a row's weighted indicators, and then its scaled values."""
        codes = np.column_stack([each.of(frame) for each in states])
        indicators = (codes != [each.reference for each in states]) * np.array([each.weight for each in states])
        starts = np.cumsum([0, *(each.size for each in states[:-1])])
        cells = np.hstack([codes + starts, np.tile(self._width + np.arange(len(windows)), (frame.rows, 1))])
        values = np.column_stack([indicators, *(each.scaled(frame) for each in windows)])
        return cells + group_codes(frame, self._by)[:, None] * (self._width + len(windows)), values

    def _spread_sums(self, windows: Sequence[_Window], norm: float) -> tuple[NoisySum, ...]:
        """The squares of the scaled values by group, and the number of values on either side of each window."""
        if not windows:
            return ()
        by_name = {each.name: each for each in windows}

        def squares(frame: Frame) -> Vectors:
            values = np.column_stack([each.scaled(frame) for each in windows])
            return group_codes(frame, self._by)[:, None] * len(windows) + np.arange(len(windows)), values * values

        return (
            NoisySum(self._groups * len(windows), norm * _SCALED_MAX, self._shares["squares"], squares),
            self._tally(2, 1.0, "clipped", lambda name, frame: by_name[name].side(frame)),
        )

    def _tally(self, size: int, norm: float, part: str, cells: Callable[[str, Frame], Indices]) -> NoisySum:
        """Counts each numeric variable in one of its `size` cells, or in none for -1."""

        def vectors(frame: Frame) -> Vectors:
            own = np.column_stack([cells(name, frame) for name in self._ranges])
            return np.where(own >= 0, own + size * np.arange(len(self._ranges)), -1), 1.0

        return NoisySum(size * len(self._ranges), norm, self._shares[part], vectors)


def _state_counts(states: _States, indicators: NoisyTotal, sizes: NoisyTotal) -> Result:
    counts = indicators.values / states.weight
    counts[:, states.reference] = 0
    counts[:, states.reference] = sizes.values - np.cumsum(counts, axis=1)[:, -1]
    noise_sd = indicators.sd / states.weight
    return {"name": states.name, "counts": counts.tolist(), "reference": states.reference, "noise_sd": noise_sd}


def _moments(window: _Window, at: int, sums: NoisyTotal, squares: NoisyTotal, clipped: NoisyTotal) -> Result:
    """The sums of the clipped values' deviations from the centre, and of their squares, in the column's unit."""
    scale = window.scale
    return {
        "window": [window.low, window.high],
        "centre": window.centre,
        "sums": (sums.values[:, at] * scale).tolist(),
        "sum_sd": sums.sd * scale,
        "squares": (squares.values.reshape(sums.values.shape)[:, at] * scale * scale).tolist(),
        "square_sd": squares.sd * scale * scale,
        "clipped": clipped.values[2 * at : 2 * at + 2].tolist(),
        "clipped_sd": clipped.sd,
    }
