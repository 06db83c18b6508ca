"""Evaluation metrics, and the coarse form in which a member reports them to other participants."""

import math
from dataclasses import dataclass

REPORTED_ROWS_MIN = 50
"""Minimum number of held-out rows for reporting a metric. With fewer, a single row could move it by a step."""
REPORTED_CLASS_ROWS_MIN = 10
"""Minimum number of held-out rows per class for reporting a metric."""
STEPS = 50
"""Reported metrics are rounded to steps of 0.02."""


@dataclass(frozen=True, slots=True)
class Evaluation:
    """A model's metrics on labelled rows. A metric is None where it is undefined."""

    auc: float | None
    """Area under the ROC curve; undefined unless both classes are present. Macro-averaged for multiclass labels."""
    accuracy: float | None
    """Fraction of correct predictions, by a threshold of 0.5 or the most likely class; undefined without rows."""
    positives: int
    """The number of rows with label 1, or of all rows if the label is not binary."""
    negatives: int | None
    """The number of rows with label 0; None if the label is not binary."""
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
    """The number of rows of the rarest class present; None for regression."""

    @property
    def rows(self) -> int:
        """The number of labelled rows."""
        return self.positives + (self.negatives or 0)

    @property
    def headline(self) -> float | None:
        """The primary metric for comparing models: R² for regression, otherwise AUC."""
        return self.auc if self.mean_error is None else self.r_squared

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
    def told(self) -> int | None:
        """The primary metric as reported to other members, in units of 1 / `STEPS`; None with too few rows."""
        if self.headline is None or self.rows < REPORTED_ROWS_MIN:
            return None
        if self.fewest is not None and self.fewest < REPORTED_CLASS_ROWS_MIN:
            return None
        # The R² of a bad model has no lower bound.
        return round(STEPS * min(1.0, max(0.0, self.headline)))
