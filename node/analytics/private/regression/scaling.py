"""Centres and scales a model's variables with two rounds of histograms, since a public range says little about either.

The outcome only conditions the fit. A poor centre or scale costs precision, but doesn't change what is estimated.
"""

import itertools
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.private.procedure import NoisySum, NoisyTotal, Steps
from node.analytics.queries.regression.algebra import Array, dot
from node.analytics.queries.regression.design import Column, Design, base_values
from node.analytics.spec.formula.levels import declared_numbers, event_code, has_event
from node.analytics.spec.logarithm import log
from node.analytics.spec.plan import Plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Glm, Variable
from node.analytics.sums.frame import Frame

CENTRE_SHARE: Final = 0.06
SCALE_SHARE: Final = 0.05
_EVEN_BINS: Final = 12
_OCTAVES: Final = 24
_REACH: Final = 2.0**12
"""How far the second histogram reaches above a variable's typical size."""
_SIGNIFICANT: Final = 3.5
"""A bin counts only if it exceeds this many standard deviations of its noise."""
_RMS_OF_OCTAVE: Final = 0.72
"""The typical value between a half and 1."""

_Factor: TypeAlias = tuple[Variable, int | None]
"""A factor of a column: a number, an indicator's level, or a spline's function."""


@dataclass(frozen=True, slots=True)
class Moments:
    """A rough mean and standard deviation."""

    centre: float
    scale: float


_SPLINE: Final = Moments(0.2, 0.25)
"""Those of any function of a spline's basis."""


@dataclass(frozen=True, slots=True)
class Summary:
    """The outcome of the two rounds."""

    units: float
    """The noisy number of rows or persons, at least 1."""
    count_sd: float
    """The noise in `units`, and in the number of events."""
    outcome: Moments
    factors: dict[_Factor, Moments]


class Scaling:
    """A histogram for each distinct variable: over its levels, or over a grid."""

    def __init__(self, analysis: Analysis, query: Glm, clip: Callable[[Frame], Frame]) -> None:
        """`clip` limits a frame's numbers to their ranges."""
        self._analysis = analysis
        self._query = query
        self._clip = clip
        self._variables = list(
            dict.fromkeys(_base(each) for each in (query.response, *query.variables) if not each.knots)
        )
        self._edges = {each: self._grid(each) for each in self._variables if analysis.is_numeric(each.column)}
        self._sizes = [
            len(self._edges[each]) - 1 if each in self._edges else len(analysis.levels(each.column))
            for each in self._variables
        ]

    @property
    def lengths(self) -> tuple[int, ...]:
        """As in `PrivateProcedure`."""
        centres = 1 + sum(self._sizes)
        scales = _OCTAVES * len(self._edges)
        return (centres, scales) if scales else (centres,)

    @property
    def share(self) -> float:
        """The part of the query's cost that these rounds take."""
        return CENTRE_SHARE + SCALE_SHARE * bool(self._edges)

    def steps(self) -> Steps[Summary]:
        """Finds each variable's centre, and then the distances from it."""
        sizes = [1, *self._sizes]
        (total,) = yield (_histograms(sizes, CENTRE_SHARE, lambda frame: self._bins(self._clip(frame))),)
        rows, *tables = _split(total, sizes)
        units = max(float(rows.values[0]), 1.0)
        histograms = dict(zip(self._variables, tables, strict=True))
        numbers = {each: _centre(edges, histograms[each]) for each, edges in self._edges.items()}
        if numbers:
            sizes = [_OCTAVES] * len(numbers)
            (total,) = yield (
                _histograms(sizes, SCALE_SHARE, lambda frame: self._distances(self._clip(frame), numbers)),
            )
            numbers = {
                each: replace(moments, scale=_scale(moments.scale, table))
                for (each, moments), table in zip(numbers.items(), _split(total, sizes), strict=True)
            }
        factors: dict[_Factor, Moments] = {(each, None): moments for each, moments in numbers.items()}
        for variable in histograms.keys() - numbers.keys():
            factors |= self._of_levels(variable, histograms[variable])
        plan = self._analysis.plan
        query = self._query
        level = event_code(plan, query) if is_binary(plan, query) else None
        outcome = factors[query.response, level]
        return Summary(units, rows.sd, outcome, factors)

    def _grid(self, variable: Variable) -> Array:
        """Even bins over the range, and ever finer ones towards zero, where too wide a range usually has its values."""
        bounds = self._analysis.numeric(variable.column).range
        if bounds is None or (variable.transform in ("log", "sqrt") and bounds[1] <= 0):
            halves = np.ldexp(1.0, np.arange(-_OCTAVES, _OCTAVES + 8))
            positive = np.sort(np.concatenate([halves, 1.5 * halves]))
            return np.concatenate([-positive[::-1], positive])
        low, high = bounds
        if variable.transform == "log":
            low = log(low) if low > 0 else log(high) - _OCTAVES
            high = log(high)
        elif variable.transform == "sqrt":
            low = math.sqrt(max(low, 0))
            high = math.sqrt(high)
        step = (high - low) / _EVEN_BINS
        zero = min(max(0.0, low), high)
        fine = np.ldexp(step, -np.arange(1, _OCTAVES)) * (variable.transform != "log")
        edges = np.concatenate([low + step * np.arange(_EVEN_BINS), zero - fine, zero + fine, [high]])
        return np.unique(edges.clip(low, high)) if low < high else np.array([low, low + 1])

    def _bins(self, frame: Frame) -> list[NDArray[np.integer]]:
        """Each row's bin in each histogram. The first has a single bin, and so counts the rows."""
        bins: list[NDArray[np.integer]] = [np.zeros(frame.rows, np.intp)]
        for variable in self._variables:
            if variable in self._edges:
                inner_edges = self._edges[variable][1:-1]
                bins.append(np.searchsorted(inner_edges, base_values(self._analysis, variable, frame)))
            else:
                bins.append(frame.codes[variable.column])
        return bins

    def _distances(self, frame: Frame, numbers: dict[Variable, Moments]) -> list[NDArray[np.integer]]:
        """Zeros don't count, or a column that is mostly zero would seem constant."""
        columns = ((base_values(self._analysis, each, frame), moments) for each, moments in numbers.items())
        return [
            octaves(np.abs(values - moments.centre) / moments.scale * (values != 0), _OCTAVES)
            for values, moments in columns
        ]

    def _of_levels(self, variable: Variable, table: NoisyTotal) -> dict[_Factor, Moments]:
        counts = np.maximum(table.values, table.sd)
        shares = counts / math.fsum(counts.tolist())
        factors: dict[_Factor, Moments] = {
            (variable, level): Moments(share, math.sqrt(share * (1 - share)))
            for level, share in enumerate(shares.tolist())
        }
        if declared := declared_numbers(self._analysis.plan, variable.column):
            numbers = np.array(declared)
            if variable.transform in ("log", "sqrt"):
                function = log if variable.transform == "log" else math.sqrt
                numbers = np.array([function(each) if each > 0 else 0.0 for each in numbers.tolist()])
            centre = dot(shares, numbers)
            variance = dot(shares, np.square(numbers - centre))
            factors[variable, None] = Moments(centre, math.sqrt(variance) or 1.0)
        return factors


def standardize(analysis: Analysis, query: Glm, summary: Summary, jump_max: float) -> tuple[Array, Array]:
    """A matrix that turns the design's columns into roughly standardized ones, and the jump of each of those.

    A jump is the distance between the two values of an indicator, and 0 for a measurement. No indicator's exceeds
    `jump_max`, because the rows of a rare level would only be downweighted.
    """
    columns = [_factors(query, column) for column in Design(analysis, query).columns]
    index = {tuple(factors): at for at, factors in enumerate(columns)}
    basis = np.zeros((len(columns), len(columns)))
    jumps = np.zeros(len(columns))
    for at, factors in enumerate(columns):
        # The product of centred factors is in the model only if all its lower-order terms are.
        subsets = [np.array(kept, np.bool_) for kept in itertools.product((True, False), repeat=len(factors))]
        rows = [index.get(tuple(itertools.compress(factors, kept))) for kept in subsets]
        moments = [_SPLINE if each.knots else summary.factors[each, level] for each, level in factors]
        centres = np.array([each.centre for each in moments])
        scales = np.array([each.scale for each in moments])
        if None in rows:
            scales = np.sqrt(centres * centres + scales * scales)
            centres = np.zeros(len(factors))
        gaps = np.array([_gap(analysis, factor) for factor in factors])
        scales = np.sqrt(scales * scales + np.square(gaps / jump_max))
        for kept, row in zip(subsets, rows, strict=True):
            if row is not None:
                basis[row, at] += math.prod((np.where(kept, 1, -centres) / scales).tolist())
        if gaps.any():
            jumps[at] = math.prod((gaps / scales)[gaps > 0].tolist())
    return basis, jumps


def is_binary(plan: Plan, query: Glm) -> bool:
    """Whether the outcome is 1 for an event, and otherwise 0."""
    is_plain = query.response.transform in ("none", "expression")
    return has_event(plan, query) or (is_plain and declared_numbers(plan, query.outcome) == (0, 1))


def octaves(values: Array, count: int) -> NDArray[np.integer]:
    """The bin of each value: 0 from a half upwards, 1 from a quarter, and so on. Smaller values and NaN have -1."""
    bins = np.maximum(-np.frexp(values)[1], 0)
    return np.where((values > 0) & (bins < count), bins, -1)


def _factors(query: Glm, column: Column) -> list[_Factor]:
    """A column's factors in a canonical order, with a power written out as a product."""
    factors = []
    for at, level in column.parts:
        variable = query.variables[at]
        factors += [(_base(variable), level)] * variable.power
    return sorted(factors, key=str)


def _base(variable: Variable) -> Variable:
    """The variable before its power is taken."""
    return Variable(column=variable.column) if variable.power > 1 else variable


def _gap(analysis: Analysis, factor: _Factor) -> float:
    """The distance between a factor's values, if it has only two."""
    variable, level = factor
    if analysis.is_numeric(variable.column) or variable.knots:
        return 0.0
    if level is not None:
        return 1.0
    numbers = declared_numbers(analysis.plan, variable.column)
    if len(numbers) != 2 or variable.transform in ("log", "sqrt"):
        return 0.0
    first, second = numbers
    return abs(second - first)


def _histograms(sizes: Sequence[int], share: float, bins: Callable[[Frame], list[NDArray[np.integer]]]) -> NoisySum:
    def contributions(frame: Frame) -> tuple[NDArray[np.integer], float]:
        cells = np.column_stack(bins(frame))
        starts = np.cumsum([0, *sizes[:-1]])
        return np.where(cells < 0, -1, cells + starts), 1.0

    return NoisySum(sum(sizes), math.sqrt(len(sizes)), share, contributions)


def _split(total: NoisyTotal, sizes: Sequence[int]) -> list[NoisyTotal]:
    return [NoisyTotal(values, total.sd) for values in np.split(total.values, np.cumsum(sizes)[:-1])]


def _significant(table: NoisyTotal) -> Array:
    """The share of each bin among those that stand out from the noise, or all zeros."""
    counts = np.where(table.values > _SIGNIFICANT * table.sd, table.values, 0)
    return counts / (math.fsum(counts.tolist()) or 1)


def _centre(edges: Array, table: NoisyTotal) -> Moments:
    """The centre, and as the scale a bound on the distances from it."""
    shares = _significant(table)
    width = float(edges[-1] - edges[0])
    middles = (edges[:-1] + edges[1:]) / 2
    if not shares.any():
        return Moments(float(edges[0]) + width / 2, width)
    # The bins that touch zero say nothing about the size of the other values.
    size = math.sqrt(dot(shares * (edges[:-1] * edges[1:] > 0), middles * middles))
    return Moments(dot(shares, middles), min(width, _REACH * (size or _REACH)))


def _scale(bound: float, table: NoisyTotal) -> float:
    shares = _significant(table)
    if not shares.any():
        shares = np.where((table.values == table.values.max()) & (table.values > 2.5 * table.sd), 1.0, 0.0)
    squares = np.ldexp(1.0, -2 * np.arange(_OCTAVES))
    return bound * (_RMS_OF_OCTAVE * math.sqrt(dot(shares, squares)) or 1 / 8)
