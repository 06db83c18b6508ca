"""How good a model is on labelled rows, and how much of that a member may tell the others."""

import math
from dataclasses import dataclass

TOLD_ROWS_MIN = 50
"""Held-out rows of a member below which it tells the others no figure: a single row could move it by a step."""
TOLD_CLASS_ROWS_MIN = 10
"""The same for the rows of each class."""
STEPS = 50
"""Figures are told in steps of 0.02."""


@dataclass(frozen=True, slots=True)
class Evaluation:
    """Figures over labelled rows; None where a figure is undefined."""

    auc: float | None
    """Area under the ROC curve; undefined unless both classes are there. Of more classes the mean of each one's."""
    accuracy: float | None
    """Share of rows on the right side of one half, or whose likeliest class is right; undefined without rows."""
    positives: int
    """Rows with the label 1; all rows where the label is not 0 and 1."""
    negatives: int | None
    """None where the label is not 0 and 1."""
    r_squared: float | None = None
    """Of numbers: the share of their variance that the model explains; undefined where they don't vary."""
    mean_error: float | None = None
    """Of numbers: how far the answers are off, in the label's unit."""
    f1: float | None = None
    """Harmonic mean of precision and recall; of more classes the mean of each one's."""
    log_loss: float | None = None
    """Mean of -ln(p), with p the probability that the model gave to what is true."""
    calibration_error: float | None = None
    """How far the probabilities are off the shares that came true, on average over ten bins of probability."""
    fewest: int | None = None
    """Rows of the rarest class that is there; None of numbers."""

    @property
    def rows(self) -> int:
        """All labelled rows."""
        return self.positives + (self.negatives or 0)

    @property
    def headline(self) -> float | None:
        """The one figure to compare models by: explained variance of numbers, else the area."""
        return self.auc if self.mean_error is None else self.r_squared

    @property
    def auc_error(self) -> float | None:
        """The area's standard error, which is that of a draw of so many rows (Hanley and McNeil 1982, equation 1).

        Of 0 and 1 only.
        """
        if self.auc is None or not self.negatives:
            return None
        area = self.auc
        of_two_positives, of_two_negatives = area / (2 - area), 2 * area**2 / (1 + area)
        variance = (
            area * (1 - area)
            + (self.positives - 1) * (of_two_positives - area**2)
            + (self.negatives - 1) * (of_two_negatives - area**2)
        ) / (self.positives * self.negatives)
        return math.sqrt(variance)

    @property
    def told(self) -> int | None:
        """The headline as the other members hear it, in steps of 1 / `STEPS`; None if it is of too few rows."""
        if self.headline is None or self.rows < TOLD_ROWS_MIN:
            return None
        if self.fewest is not None and self.fewest < TOLD_CLASS_ROWS_MIN:
            return None
        # The explained variance of a bad model has no lower bound.
        return round(STEPS * min(1.0, max(0.0, self.headline)))
