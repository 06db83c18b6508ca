"""Evaluation metrics, and the coarse form in which a member reports them to other participants."""

import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

REPORTED_ROWS_MIN = 50
"""Minimum number of held-out rows for reporting a metric. With fewer, a single row could move it by a step."""
REPORTED_CLASS_ROWS_MIN = 10
"""Minimum number of held-out rows per class for reporting a metric."""
STEPS = 50
"""Reported metrics are rounded to steps of 0.02."""
METRICS_MAX = 128
"""Limit on a program's own metrics."""
C_INDEX = "c_index"
"""The built-in metric of a survival label, which is kept in `Evaluation.metrics`."""
BUILT_IN_METRICS = ("auc", "accuracy", "f1", "log_loss", "calibration_error", "r_squared", "mean_error")

Ratio = tuple[float, float]
"""A metric's numerator and denominator."""


def format_metric(value: float) -> str:
    """Three decimals, or three significant digits for a metric such as a loss that is very small or large."""
    return f"{value:.3f}" if value == 0 or 0.01 <= abs(value) < 1e5 else f"{value:.3g}"


@dataclass(frozen=True, slots=True)
class Evaluation:
    """A model's metrics on labelled rows. A metric is None where it is undefined."""

    auc: float | None
    """Area under the ROC curve; undefined unless both classes are present. Macro-averaged for multiclass labels."""
    accuracy: float | None
    """Fraction of correct predictions, by a threshold of 0.5 or the most likely class; undefined without rows."""
    positives: int
    """The number of rows with label 1 or an event, or of all rows for other labels."""
    negatives: int | None
    """The number of rows with label 0 or censored; None for other labels."""
    r_squared: float | None = None
    """Regression only: the coefficient of determination; undefined if the label is constant."""
    mean_error: float | None = None
    """Regression only: the mean absolute error, in the label's unit."""
    f1: float | None = None
    """Harmonic mean of precision and recall. Macro-averaged for multiclass labels."""
    log_loss: float | None = None
    """Mean of -ln(p), where p is the predicted probability of the true class."""
    calibration_error: float | None = None
    """Expected calibration error over ten probability bins."""
    fewest: int | None = None
    """The number of rows of the rarest class present, or of events; None for regression."""
    metrics: Mapping[str, float] = field(default_factory=dict)
    """The validation loss, the C-index and the results of a program's `evaluate`, by name."""
    selected: str | None = None
    """The name of the job's selection metric, unless it is AUC or R² by default. For display only."""
    ratios: Mapping[str, Ratio] = field(default_factory=dict)
    """The parts of the metrics that `evaluate` returned as ratios. `metrics` has the quotients that are defined."""
    has_finite_outputs: bool = True
    """False if the model has produced NaN or infinite values for these rows."""

    def as_json(self) -> dict[str, Any]:
        """The metrics, without the fields that only pooled validation needs."""
        return {name: value for name, value in asdict(self).items() if name not in ("ratios", "has_finite_outputs")}

    def value_of(self, name: str) -> float | None:
        """A metric by name. A program's own metrics take precedence over the built-in ones."""
        return self.metrics.get(name, getattr(self, name) if name in BUILT_IN_METRICS else None)

    @property
    def rows(self) -> int:
        """The number of labelled rows."""
        return self.positives + (self.negatives or 0)

    @property
    def headline(self) -> float | None:
        """The primary metric for comparing models: the selected one, or else R² for regression and AUC otherwise."""
        return self.value_of(self.selected or ("auc" if self.mean_error is None else "r_squared"))

    @property
    def auc_error(self) -> float | None:
        """The standard error of the AUC (Hanley and McNeil 1982, equation 1). Binary labels only."""
        if self.auc is None or not self.negatives:
            return None
        area = self.auc
        q1, q2 = area / (2 - area), 2 * area**2 / (1 + area)
        variance = (
            area * (1 - area) + (self.positives - 1) * (q1 - area**2) + (self.negatives - 1) * (q2 - area**2)
        ) / (self.positives * self.negatives)
        return math.sqrt(variance)

    @property
    def has_enough_rows(self) -> bool:
        """Whether a metric of these rows may be reported to other members."""
        return self.rows >= REPORTED_ROWS_MIN and (self.fewest is None or self.fewest >= REPORTED_CLASS_ROWS_MIN)

    @property
    def told(self) -> int | None:
        """The primary metric as reported to other members, in units of 1 / `STEPS`; None with too few rows."""
        if self.headline is None or not self.has_enough_rows:
            return None
        # The R² of a bad model has no lower bound.
        return round(STEPS * min(1.0, max(0.0, self.headline)))
