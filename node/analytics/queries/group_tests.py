"""The statistics of tests that compare groups, each named after its function in R. Clients add the p-values."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import InconsistentSumsError
from node.analytics.queries import distinct_values
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Steps, reals

RANK_SUMS_MAX: Final = distinct_values.SUMS_MAX + 1
EXPECTED_MIN: Final = 5
"""Below this expected count, R warns that the chi-square approximation may be incorrect."""


@dataclass(frozen=True, slots=True)
class Ranked:
    """A numeric column, split into at least two groups that have values."""

    rows: Sequence[int]
    values: Sequence[Callable[[Frame], NDArray[np.float64]]]


def compare_means(groups: Sequence[tuple[int, float, float | None]]) -> Result | None:
    """Welch's test for groups with these rows, means and SDs, if it is defined."""
    errors = [sd * sd / rows for rows, _, sd in groups if sd is not None]
    if len(groups) < 2 or len(errors) < len(groups) or not any(errors):
        return None
    rows, means, size = [group[0] for group in groups], [group[1] for group in groups], len(groups)
    if size == 2:
        total = math.fsum(errors)
        df = 1 / math.fsum(error / total * error / total / (n - 1) for error, n in zip(errors, rows, strict=True))
        return {"method": "t.test", "statistic": (means[0] - means[1]) / math.sqrt(total), "df": df}
    if not all(errors):
        return None
    weights = 1 / np.array(errors)
    shares = weights / math.fsum(weights)
    deviations = np.array(means) - math.fsum(shares * means)
    excess = math.fsum((1 - shares) * (1 - shares) / (np.array(rows) - 1)) / (size * size - 1)
    statistic = math.fsum(weights * deviations * deviations) / ((size - 1) * (1 + 2 * (size - 2) * excess))
    return {"method": "oneway.test", "statistic": statistic, "df": size - 1, "df_denominator": 1 / (3 * excess)}


def compare_counts(cells: NDArray[np.int64]) -> Result | None:
    """Pearson's test without the empty rows and columns, with Yates' correction for a 2 x 2 table."""
    observed = cells[cells.any(axis=1)][:, cells.any(axis=0)].astype(np.float64)
    if min(observed.shape) < 2:
        return None
    expected = observed.sum(axis=1)[:, None] * observed.sum(axis=0) / observed.sum()
    deviations = np.abs(observed - expected)
    if observed.shape == (2, 2):
        deviations -= min(0.5, deviations.min())
    return {
        "method": "chisq.test",
        "statistic": math.fsum((deviations * deviations / expected).ravel()),
        "df": (observed.shape[0] - 1) * (observed.shape[1] - 1),
        "sparse": bool(expected.min() < EXPECTED_MIN),
    }


def compare_ranks(columns: Sequence[Ranked]) -> Steps[list[Result | None]]:
    """Rank tests with exact ties. The owners' daemons see each column's pooled values, but not their groups."""
    if not columns:
        return []

    def labelled(frame: Frame) -> tuple[NDArray[np.intp], NDArray[np.float64]]:
        parts = [np.concatenate([values(frame) for values in column.values]) for column in columns]
        return np.repeat(np.arange(len(parts)), [part.size for part in parts]), np.concatenate(parts)

    pooled = yield from distinct_values.pool_values(len(columns), labelled)
    distinct = [pooled.of(at) for at in range(len(columns))]
    if any(ties.sum() != sum(column.rows) for column, (_, ties) in zip(columns, distinct, strict=True)):
        raise InconsistentSumsError

    def rank_sums(frame: Frame) -> list[float]:
        sums: list[float] = []
        for column, (values, ties) in zip(columns, distinct, strict=True):
            ranks = ties.cumsum() - (ties - 1) / 2
            sums += [ranks.take(values.searchsorted(own(frame)), mode="clip").sum() for own in column.values]
        return sums

    ends = np.cumsum([len(column.rows) for column in columns])
    sums = np.split(np.rint(2 * (yield from reals(int(ends[-1]), rank_sums))) / 2, ends[:-1])
    return [
        _rank_test(column.rows, own.tolist(), ties.tolist())
        for column, own, (_, ties) in zip(columns, sums, distinct, strict=True)
    ]


def _rank_test(rows: Sequence[int], sums: Sequence[float], ties: Sequence[int]) -> Result | None:
    if len(ties) < 2:
        return None
    total = sum(rows)
    variance = (total**3 - sum(tied**3 for tied in ties)) / (12 * (total - 1))
    excess = [own - n * (total + 1) / 2 for own, n in zip(sums, rows, strict=True)]
    if len(rows) > 2:
        statistic = math.fsum(each * each / n for each, n in zip(excess, rows, strict=True)) / variance
        return {"method": "kruskal.test", "statistic": statistic, "df": len(rows) - 1}
    corrected = excess[0] - math.copysign(0.5, excess[0]) if excess[0] else 0.0
    z = corrected / math.sqrt(variance * rows[0] * rows[1] / total)
    return {"method": "wilcox.test", "statistic": sums[0] - rows[0] * (rows[0] + 1) / 2, "z": z}
