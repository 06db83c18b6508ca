"""The weights of a table or a curve, and their sums by cell."""

from collections.abc import Callable
from functools import partial
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.design import column_values
from node.analytics.queries.survival import Counts, Floats
from node.analytics.spec.descriptive import is_number
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, flags, reals

WEIGHT_MIN: Final = 1e-15
WEIGHT_MAX: Final = 1e15
"""Within these bounds, squares of weights fit the range and precision of a sum."""
_BATCH_CELLS: Final = 8_192
_BATCHES_MAX: Final = 8
CELLS_MAX: Final = _BATCH_CELLS * _BATCHES_MAX
SIZE: Final = Size(reals=2 * _BATCH_CELLS)
SUMS_MAX: Final = 1 + _BATCHES_MAX
"""Of `are_fractional` and `by_cell`."""


class Weights:
    """A column of weights. The query's filters have excluded the rows in which it is 0 or missing."""

    def __init__(self, analysis: Analysis, name: str) -> None:
        if not is_number(analysis.plan, name):
            raise AnalyticsError(f"Weights are numbers, but {name} is categorical. Choose another column.")
        self.of: Callable[[Frame], Floats] = partial(column_values, analysis, name)
        self.requirement = f"The weights {name} must be from {WEIGHT_MIN:g} to {WEIGHT_MAX:g}. Exclude any other rows."

    def check_site(self, frame: Frame) -> None:
        """Raise `Blocked` if the site must veto."""
        weights = self.of(frame)
        if not ((weights >= WEIGHT_MIN) & (weights <= WEIGHT_MAX)).all():
            raise Blocked(Rule.DOMAIN, self.requirement)

    def are_fractional(self) -> Steps[bool]:
        """Whether any weight is not a whole number."""
        (is_raised,) = yield from flags(1, lambda frame: [(self.of(frame) % 1).any()])
        return bool(is_raised)

    def by_cell(self, cells: Counts, locate: Callable[[Frame], Counts]) -> Steps[Floats]:
        """A row of summed weights and one of their squares, for the ascending `cells`, which all have rows."""

        def local(batch: Counts, frame: Frame) -> Floats:
            own = locate(frame)
            is_inside = np.isin(own, batch)
            positions = np.searchsorted(batch, own[is_inside])
            weights = self.of(frame)[is_inside]
            return np.array([np.bincount(positions, values, len(batch)) for values in (weights, weights * weights)])

        parts = []
        for start in range(0, len(cells), _BATCH_CELLS):
            batch = cells[start : start + _BATCH_CELLS]
            totals = yield from reals(2 * len(batch), partial(local, batch))
            if (totals <= 0).any():
                raise InconsistentSumsError
            parts.append(totals.reshape(2, -1))
        return np.hstack(parts)
