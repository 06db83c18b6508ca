"""Runs a private query over several sites' rows in one process, for tests and benchmarks."""

from collections.abc import Sequence

import numpy as np

from node.analytics.data.private_rows import select_private
from node.analytics.errors import AnalyticsError
from node.analytics.private.computation import PrivateComputation
from node.analytics.private.mechanism import NoiseSource
from node.analytics.private.registry import private_procedure_for
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result
from node.analytics.sums.state import Withheld


def simulate(analysis: Analysis, tables: Sequence[Frame], noise: NoiseSource) -> Result:
    """The result for each site's whole table. Raises `AnalyticsError` if there is none.

    `noise` is such as `np.random.default_rng(0).standard_normal`, or `np.zeros` for none.
    """
    computation = PrivateComputation(private_procedure_for(analysis), noise)
    frames = [
        select_private(analysis.plan, analysis.query, table, site, name)
        for site, (name, table) in enumerate(zip(analysis.sites, tables, strict=True))
    ]
    state = computation.initial()
    while (outcome := computation.outcome(state)) is None:
        words = [computation.contribute(state, frame) for frame in frames]
        state = computation.advance(state, np.sum(words, axis=0, dtype=np.int64))
    if isinstance(outcome, Withheld):
        raise AnalyticsError(outcome.message)
    return outcome.result
