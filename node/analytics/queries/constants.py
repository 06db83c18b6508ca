"""The rounds that compute the pooled constants of expressions: means, SDs, quantiles, levels and polynomials."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries import quantiles
from node.analytics.queries.quantiles import Grid, RankSearch, type7_ranks
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.splines import monic_polynomials
from node.analytics.queries.summaries import Series, centred_squares, require_summable, search_ranks, summary_sizes
from node.analytics.spec.bases import POLYNOMIAL_DEGREE_MAX
from node.analytics.spec.expressions.syntax import Node
from node.analytics.spec.pooled import USED_LEVELS_MAX, Statistic
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Size, Steps, Sum, flags, reals

ARGUMENTS_MAX: Final = 32
QUANTILES_MAX: Final = 64
"""Of one argument."""
_SUMS_MAX: Final = 3 + quantiles.ROUNDS_MAX + POLYNOMIAL_DEGREE_MAX + 1
_DEGENERATE: Final = 1e-14
"""Below this ratio of successive squared norms, a polynomial is 0 in every row but for rounding."""


@dataclass(slots=True)
class _Argument:
    """An expression's pooled values, with what is known about them so far."""

    node: Node
    wanted: Sequence[Statistic]
    values: Callable[[Frame], Array]
    rows: int = 0
    mean: float = 0.0
    sd: float = 0.0
    alpha: list[float] = field(default_factory=list)
    """With `norm2`, the recurrence of the polynomials in the standardized values."""
    norm2: list[float] = field(default_factory=list)

    @property
    def probabilities(self) -> list[float]:
        return [each.at for each in self.wanted if each.name == "quantile"]

    @property
    def degree(self) -> int:
        return max((int(each.at) for each in self.wanted if each.name == "norm2"), default=0)


def sizes(statistics: Sequence[Statistic]) -> tuple[Size, ...]:
    """The sizes of the sums of `compute`. Raises `AnalyticsError` if there are too many statistics."""
    arguments = [each.argument for each in statistics if each.name == "quantile"]
    count = len({each.argument for each in statistics})
    if count > ARGUMENTS_MAX or any(arguments.count(each) > QUANTILES_MAX for each in set(arguments)):
        raise AnalyticsError(f"A query can summarize {ARGUMENTS_MAX} expressions, with {QUANTILES_MAX} quantiles each.")
    own = (Size(counts=count, reals=count, flags=count), *summary_sizes(count))
    if levels := _level_count(statistics):
        return (*own, Size(counts=levels), Size(flags=levels))
    return own


def sums_max(statistics: Sequence[Statistic]) -> int:
    """The most sums that `compute` needs."""
    level_sums = 2 if _level_count(statistics) else 0
    return _SUMS_MAX + level_sums


def compute(
    procedure: Procedure, statistics: Sequence[Statistic], values: Mapping[Node, Callable[[Frame], Array]]
) -> Steps[dict[Statistic, float]]:
    """The statistics, given the function that returns a site's values of each argument."""
    arguments = [
        _Argument(node, [each for each in statistics if each.argument == node], own) for node, own in values.items()
    ]
    yield from procedure.require_sites(len(arguments), lambda frame: [each.values(frame).size for each in arguments])
    yield from _moments(arguments, procedure.analysis.k)
    constants = yield from _quantiles([each for each in arguments if each.probabilities])
    yield from _polynomials([each for each in arguments if each.degree])
    constants |= yield from _used_levels(procedure, [each for each in statistics if each.name == "levels"], values)
    for argument in arguments:
        constants |= {each: _constant(argument, each) for each in argument.wanted if each not in constants}
    return constants


def _level_count(statistics: Sequence[Statistic]) -> int:
    return USED_LEVELS_MAX * sum(each.name == "levels" for each in statistics)


def _used_levels(
    procedure: Procedure, statistics: Sequence[Statistic], values: Mapping[Node, Callable[[Frame], Array]]
) -> Steps[dict[Statistic, float]]:
    """Reveals which levels have rows, as Table 1 does, and under the same egress policies."""
    if not statistics:
        return {}
    positions = np.arange(USED_LEVELS_MAX)

    def occurs(frame: Frame) -> list[bool]:
        return [bool(flag) for each in statistics for flag in np.isin(positions + 1, values[each.argument](frame))]

    size = _level_count(statistics)
    yield from procedure.require_sites(size, occurs)
    is_used = np.reshape((yield from flags(size, occurs)), (len(statistics), USED_LEVELS_MAX))
    return dict(zip(statistics, (is_used @ 2.0**positions).tolist(), strict=True))


def _is_summable(values: Array) -> bool:
    try:
        require_summable(values)
    except Blocked:
        return False
    return True


def _moments(arguments: Sequence[_Argument], k: int) -> Steps[None]:
    def local(frame: Frame) -> tuple[list[int], list[float]]:
        own = [each.values(frame) for each in arguments]
        return [values.size for values in own], [values.sum() if _is_summable(values) else 0.0 for values in own]

    def unsummable(frame: Frame) -> list[bool]:
        return [not _is_summable(each.values(frame)) for each in arguments]

    def deviations(frame: Frame) -> list[tuple[float, float]]:
        centred = (each.values(frame) - each.mean for each in arguments)
        return [(values.sum(), (values * values).sum()) for values in centred]

    size = len(arguments)
    totals = yield Sum(Size(counts=size, reals=size, flags=size), local, unsummable)
    for at, argument in enumerate(arguments):
        argument.rows = int(totals.counts[at])
        if totals.flags[at]:
            raise Blocked(
                Rule.DOMAIN, f"{argument.node} is infinite or too large in some rows. Make them NA with ifelse()."
            )
        if argument.rows < max(k, 2):
            raise Blocked(
                Rule.COHORT_SIZE, f"Fewer than {max(k, 2)} rows have a value of {argument.node} to summarize."
            )
        argument.mean = float(totals.reals[at]) / argument.rows
    sums = yield from reals(2 * size, deviations)
    for argument, (shift, squares) in zip(arguments, sums.reshape(-1, 2).tolist(), strict=True):
        centred = centred_squares(str(argument.node), argument.rows, argument.mean, shift, squares)
        argument.mean += shift / argument.rows
        argument.sd = math.sqrt(centred / (argument.rows - 1))


def _quantiles(arguments: Sequence[_Argument]) -> Steps[dict[Statistic, float]]:
    if not arguments:
        return {}
    grid = Grid(None)
    series = [Series(str(each.node), grid, each.rows, False, each.values) for each in arguments]
    searches = []
    for each in arguments:
        ranks = [rank for probability in each.probabilities for rank in type7_ranks(each.rows, probability)[:2]]
        searches.append(RankSearch(grid, each.rows, ranks, each.mean, each.sd, extremes=0))
    yield from search_ranks(series, searches)
    return {
        Statistic(each.node, "quantile", probability): search.quantile(probability)
        for each, search in zip(arguments, searches, strict=True)
        for probability in each.probabilities
    }


def _polynomials(arguments: Sequence[_Argument]) -> Steps[None]:
    """Stieltjes' procedure (Gautschi 1982): each round gives the recurrence of the next degree."""
    for argument in arguments:
        if not argument.sd:
            raise _too_few_values(argument)
    while pending := [each for each in arguments if len(each.norm2) <= each.degree]:
        sums = yield from reals(2 * len(pending), lambda frame: [_next_sums(each, frame) for each in pending])
        for argument, (squares, moment) in zip(pending, sums.reshape(-1, 2).tolist(), strict=True):
            if argument.norm2 and squares <= _DEGENERATE * argument.norm2[-1]:
                raise _too_few_values(argument)
            argument.norm2.append(squares)
            argument.alpha.append(moment / squares)


def _next_sums(argument: _Argument, frame: Frame) -> tuple[float, float]:
    values = (argument.values(frame) - argument.mean) / argument.sd
    *_, last = monic_polynomials(values, argument.alpha, [1.0, *argument.norm2])
    squares = last * last
    return squares.sum(), (values * squares).sum()


def _too_few_values(argument: _Argument) -> AnalyticsError:
    return AnalyticsError(f"poly() needs more distinct values of {argument.node} than its degree. Lower the degree.")


def _constant(argument: _Argument, statistic: Statistic) -> float:
    degree = int(statistic.at)
    if statistic.name == "alpha":
        return argument.mean + argument.sd * argument.alpha[degree]
    if statistic.name == "norm2":
        return math.prod([argument.norm2[degree], *[argument.sd] * (2 * degree)])
    return argument.mean if statistic.name == "mean" else argument.sd
