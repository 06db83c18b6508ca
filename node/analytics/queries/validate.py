"""The pooled performance of a trained model. A site's frame has the labels and predictions of its held-out rows."""

import math
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries import ranking
from node.analytics.queries.rules import require_cells
from node.analytics.spec.query import Analysis
from node.analytics.spec.validation import LABEL, PREDICTION, Validate
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, counts, reals

EFFECTIVE_ROWS_MIN: Final = 3
VALUE_MAX: Final = 1e15
_MORE_ROWS: Final = "Train a job on more rows. Each member can also score its own with `lepton model evaluate`."
_DOMINATED: Final = (
    "One or two held-out rows have most of the model's error, which would reveal their labels. "
    "Correct the outliers, or train on the logarithm of the label. "
    'Except for trees, transform = "signed_log" does that.'
)


def frame_of(labels: bytes, predictions: bytes, excluded: int = 0) -> Frame:
    """The frame for two vectors of little-endian float64."""
    numbers = {LABEL: np.frombuffer(labels, "<f8"), PREDICTION: np.frombuffer(predictions, "<f8")}
    return Frame(len(numbers[LABEL]), numbers, {}, excluded)


class ValidateProcedure(Procedure):
    """Publishes a classifier's AUC, Brier score and calibration, or a regression's R² and errors."""

    def __init__(self, analysis: Analysis) -> None:
        super().__init__(analysis)
        assert isinstance(analysis.query, Validate)
        self._query = analysis.query
        self._is_binary = analysis.query.task == "binary"

    @property
    def sizes(self) -> tuple[Size, ...]:
        return (Size(counts=2), *(ranking.SIZES if self._is_binary else (Size(reals=4),)))

    @property
    def sums_max(self) -> int:
        return 1 + (ranking.SUMS_MAX if self._is_binary else 2)

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        if not all((np.abs(column) <= VALUE_MAX).all() for column in frame.numbers.values()):
            raise Blocked(Rule.DOMAIN, self.explain_veto(Rule.DOMAIN))
        if own_cells and self._is_binary:
            self._require_classes(*self._count(frame))
        elif own_cells:
            self._require_spread_errors(*_sum_errors(frame)[2:])

    def explain_veto(self, rule: str) -> str:
        k = self.analysis.k
        advice: dict[str, str] = {
            Rule.COHORT_SIZE: f"A site held out fewer than {k} rows. {_MORE_ROWS}",
            Rule.CELL_SIZE: (
                f"A site has fewer than {k} held-out rows of one class. Each site checks its own rows if fewer than "
                f"three sites have rows, or the study requires it. {_MORE_ROWS}"
            ),
            Rule.WEIGHTS: _DOMINATED,
            Rule.DOMAIN: "Some predictions or labels are huge or not finite. Train with a lower learning rate.",
        }
        return advice.get(rule, "")

    def steps(self) -> Steps[Result]:
        rows, positives = (yield from counts(2, self._count)).tolist()
        if positives > rows:
            raise InconsistentSumsError
        query, k = self._query, self.analysis.k
        described = {"job": query.job, "task": query.task, "outcome": query.outcome}
        if not self._is_binary:
            return described | (yield from self._regression(rows))
        self._require_classes(rows, positives)
        if positives in (0, rows):
            raise AnalyticsError("All rows are in one class, so the model has no AUC. Validate it on both classes.")
        is_guarded = self.analysis.is_guarded
        ranked = yield from ranking.rank_scores(rows, positives, k, own_cells=self.own_cells, is_guarded=is_guarded)
        return described | ranked

    def _regression(self, rows: int) -> Steps[Result]:
        labels, errors, absolute, squared = (yield from reals(4, _sum_errors)).tolist()
        self._require_spread_errors(absolute, squared)
        mean = labels / rows
        (spread,) = (yield from reals(1, lambda frame: [np.square(frame.numbers[LABEL] - mean).sum()])).tolist()

        def standard_error(total: float) -> float:
            return math.sqrt(max(squared - total * total / rows, 0) / (rows * max(rows - 1, 1)))

        is_constant = spread <= rows * mean * mean * 1e-28
        return {
            "r_squared": None if is_constant else 1 - squared / spread,
            "mean_absolute_error": absolute / rows,
            "mean_absolute_error_std_error": standard_error(absolute),
            "root_mean_squared_error": math.sqrt(squared / rows),
            "bias": errors / rows,
            "bias_std_error": standard_error(errors),
        }

    def _count(self, frame: Frame) -> tuple[int, int]:
        return frame.rows, int(frame.numbers[LABEL].sum()) if self._is_binary else 0

    def _require_classes(self, rows: int, positives: int) -> None:
        require_cells([rows - positives, positives], self.analysis.k, "The table of held-out classes", _MORE_ROWS)

    def _require_spread_errors(self, absolute: float, squared: float) -> None:
        if self.analysis.is_guarded and absolute * absolute < EFFECTIVE_ROWS_MIN * squared:
            raise Blocked(Rule.WEIGHTS, _DOMINATED)


def _sum_errors(frame: Frame) -> list[float]:
    errors = frame.numbers[PREDICTION] - frame.numbers[LABEL]
    return [frame.numbers[LABEL].sum(), errors.sum(), np.abs(errors).sum(), np.square(errors).sum()]
