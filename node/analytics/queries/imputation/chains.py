"""Chained equations: the shared sequence of parameter draws, and the values that each site draws from them."""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from node.analytics.data.computed_columns import with_derived
from node.analytics.errors import AnalyticsError
from node.analytics.queries.imputation.models import Draw, LinearModel, MultinomialModel, marginal, sum_size
from node.analytics.queries.imputation.randomness import uniforms
from node.analytics.queries.imputation.variables import Numeric, Variable
from node.analytics.queries.regression.algebra import Array
from node.analytics.spec.plan import SITE, Plan
from node.analytics.sums.frame import Frame
from node.analytics.sums.lockstep import reals_in_pieces
from node.analytics.sums.procedure import Steps

CYCLES: Final = 10
SUMS_MAX: Final = 2_000
PIECE_REALS_MAX: Final = 1 << 14
REALS_MAX: Final = 1 << 23
"""In all sums together. Every member keeps their totals until the query ends."""
_USUAL_ITERATIONS: Final = 3
_TOO_LARGE: Final = (
    "The imputation models are too large. Use fewer imputations or auxiliary columns, or merge the levels of a "
    "categorical column with missing values."
)


def piece_size(declared: Sequence[Variable], imputations: int) -> int:
    """The real numbers in the longest round of chains with any of these variables."""
    predictors = 1 + sum(each.width for each in declared)
    largest = max(sum_size(each, predictors - each.width) for each in declared)
    return min(imputations * largest, PIECE_REALS_MAX)


class Chains:
    """All imputations of a query.

    The draws of parameters follow from the totals. A site's values follow from those draws and its secret, and are
    computed when a sum needs them. So a site that replays the totals after a restart gets the same values.
    """

    def __init__(self, variables: Sequence[Variable], rows: int, imputations: int, piece_max: int) -> None:
        self._variables = variables
        self._rows = rows
        self._imputations = imputations
        self._piece_max = piece_max
        self._columns = 1 + sum(each.width for each in variables)
        self._incomplete = [each for each in variables if each.missing]
        self._draws: list[tuple[Variable, Draw]] = []
        self._sites: dict[bytes, _SiteValues] = {}
        self._sums = 0
        self._reals = 0

    @property
    def cycles(self) -> int:
        """With one incomplete variable, its model uses no imputed value, so one cycle is exact."""
        return CYCLES if len(self._incomplete) > 1 else len(self._incomplete)

    def run(self) -> Steps[None]:
        """Draw the parameters of every step."""
        # A column with one observed level needs no model.
        models = {each: self._model(each) for each in self._incomplete if each.width}
        if self.cycles * self._imputations * sum(map(self._usual_reals, models)) > REALS_MAX:
            raise AnalyticsError(_TOO_LARGE)
        for target in self._incomplete:
            self._draws.append((target, marginal(target, self._imputations, self._columns - target.width)))
        for _ in range(self.cycles):
            for target, model in models.items():
                label = len(self._draws).to_bytes(4, "big")
                draw = yield from model.draw(partial(self._observed, target), self._sum, label)
                self._draws.append((target, draw))

    def completed(self, plan: Plan, recomputed: Sequence[str], imputation: int, frame: Frame) -> Frame:
        """A site's rows in one imputation. `plan` has only the frame's columns."""
        return self._site(frame).completed(plan, recomputed, imputation)

    def _model(self, target: Variable) -> LinearModel | MultinomialModel:
        predictors = self._columns - target.width
        if isinstance(target, Numeric):
            return LinearModel(target, predictors, self._rows)
        return MultinomialModel(target, predictors, self._rows, self._imputations)

    def _usual_reals(self, target: Variable) -> int:
        iterations = 1 if isinstance(target, Numeric) else _USUAL_ITERATIONS
        return iterations * sum_size(target, self._columns - target.width)

    def _sum(self, size: int, local: Callable[[Frame], Array]) -> Steps[Array]:
        length = size * self._imputations
        self._sums += len(range(0, length, self._piece_max))
        self._reals += length
        if self._sums > SUMS_MAX or self._reals > 2 * REALS_MAX:
            raise AnalyticsError(_TOO_LARGE)
        totals = yield from reals_in_pieces(length, local, self._piece_max)
        return totals.reshape(self._imputations, size)

    def _observed(self, target: Variable, frame: Frame) -> Iterator[tuple[Array, Array]]:
        return self._site(frame).observed(target)

    def _site(self, frame: Frame) -> _SiteValues:
        """A local run passes the frames of several sites. They have no secret then, but still need different draws."""
        seed = hashlib.sha256(frame.secret + frame.codes[SITE][:1].astype("<i2").tobytes()).digest()
        if seed not in self._sites:
            self._sites[seed] = _SiteValues(self._variables, self._imputations, frame, seed)
        site = self._sites[seed]
        site.catch_up(self._draws)
        return site


class _SiteValues:
    """One site's imputed values, which never leave it."""

    def __init__(self, variables: Sequence[Variable], imputations: int, frame: Frame, seed: bytes) -> None:
        self._frame = frame
        self._imputations = imputations
        self._seed = seed
        values = {each: each.read(frame) for each in variables}
        self._targets = {each: own[each.present(frame)] for each, own in values.items() if each.missing}
        self._missing_rows = {each: np.flatnonzero(~each.present(frame)) for each in self._targets}
        self._imputed = {each: np.zeros((imputations, len(rows))) for each, rows in self._missing_rows.items()}
        blocks = [each.encode(np.nan_to_num(own)) for each, own in values.items()]
        self._matrix = np.vstack([np.ones(frame.rows), *blocks])
        """The transposed design matrix of all variables. `_predictors` writes one imputation's values into it."""
        ends = 1 + np.cumsum([each.width for each in variables])
        self._blocks = {each: slice(end - each.width, end) for each, end in zip(variables, ends.tolist(), strict=True)}
        self._applied = 0
        self._completed: dict[int, Frame] = {}

    def catch_up(self, draws: Sequence[tuple[Variable, Draw]]) -> None:
        """Draw the missing values for each step that is new."""
        for step in range(self._applied, len(draws)):
            target, draw = draws[step]
            rows = self._missing_rows[target]
            noise = uniforms(self._seed + step.to_bytes(4, "big"), self._imputations * len(rows))
            for imputation, own in enumerate(noise.reshape(self._imputations, len(rows))):
                predictors = self._predictors(target, imputation).take(rows, axis=1)
                self._imputed[target][imputation] = draw.sample(imputation, predictors, own)
            self._applied = step + 1

    def observed(self, target: Variable) -> Iterator[tuple[Array, Array]]:
        """See `Observed`."""
        rows = np.flatnonzero(target.present(self._frame))
        for imputation in range(self._imputations):
            yield self._predictors(target, imputation).take(rows, axis=1), self._targets[target]

    def completed(self, plan: Plan, recomputed: Sequence[str], imputation: int) -> Frame:
        """The frame without missing values."""
        if imputation not in self._completed:
            numbers = {name: own for name, own in self._frame.numbers.items() if name not in recomputed}
            codes = {name: own for name, own in self._frame.codes.items() if name not in recomputed}
            for target, rows in self._missing_rows.items():
                columns = numbers if isinstance(target, Numeric) else codes
                column = columns[target.name].copy()
                column[rows] = target.restore(self._imputed[target][imputation])
                columns[target.name] = column  # type: ignore[assignment]
            self._completed[imputation] = with_derived(plan, replace(self._frame, numbers=numbers, codes=codes))
        return self._completed[imputation]

    def _predictors(self, target: Variable, imputation: int) -> Array:
        for variable, rows in self._missing_rows.items():
            self._matrix[self._blocks[variable], rows] = variable.encode(self._imputed[variable][imputation])
        return np.delete(self._matrix, self._blocks[target], axis=0)
