"""Pooling the sites' distinct values, against a count of the pooled rows."""

from collections import Counter

import numpy as np
import pytest

from node.analytics.errors import AnalyticsError, InconsistentSumsError
from node.analytics.queries.distinct_values import SUMS_MAX, VALUES_MAX, pool_values
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Totals

pytestmark = pytest.mark.tier("ci")


def pool(groups, values, tamper=lambda totals: totals):
    parts = zip(np.array_split(groups, 4), np.array_split(np.asarray(values, float), 4), strict=True)
    frames = [Frame(x.size, {"x": x}, {"group": group}) for group, x in parts]
    steps = pool_values(3, lambda frame: (frame.codes["group"], frame.numbers["x"]))
    step = next(steps)
    for _ in range(SUMS_MAX):
        totals = sum(np.asarray(step.local(frame)[0]) for frame in frames)
        try:
            step = steps.send(Totals(tamper(totals), np.zeros(0)))
        except StopIteration as stop:
            return stop.value
    raise AssertionError("too many rounds")


@pytest.mark.parametrize(
    "values",
    [
        [],
        [0.0, -0.0, 5e-324, -1e308, 0.1 + 0.2, 0.3, 0.3],
        np.arange(3000) % 7,
        np.random.default_rng(1).lognormal(0, 9, 40_000).repeat(2),
    ],
    ids=["none", "extreme", "tied", "many"],
)
def test_pooled_values_equal_a_count_of_the_pooled_rows(values):
    groups = np.random.default_rng(2).integers(0, 3, len(values))

    pooled = pool(groups, values)

    expected = sorted(Counter(zip(groups.tolist(), list(values), strict=True)).items())
    assert list(zip(zip(pooled.groups, pooled.values, strict=True), pooled.rows, strict=True)) == expected


@pytest.mark.parametrize("tamper", [lambda table: table + 1, lambda table: table * 2, lambda table: table[::-1]])
def test_false_tables_are_detected(tamper):
    with pytest.raises(InconsistentSumsError):
        pool(np.zeros(50, int), np.arange(50), lambda totals: tamper(totals) if totals.size > 2 else totals)


def test_too_many_values_are_an_error():
    with pytest.raises(AnalyticsError, match="round the values"):
        pool(np.zeros(VALUES_MAX + 1, int), np.arange(VALUES_MAX + 1))
