"""A model's predictions, paired with the labels."""

from dataclasses import dataclass, replace

from node.base.ml.metrics import Evaluation
from node.base.ml.selection import LOSS
from node.learning.data.arrays import Floats
from node.learning.data.rows import untransformed
from node.learning.metrics.concordance import evaluate_survival
from node.learning.metrics.formulas import (
    average_precision,
    evaluate,
    evaluate_classes,
    evaluate_numbers,
    root_mean_squared_error,
)
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe


@dataclass(frozen=True, slots=True)
class LabelledOutputs:
    """Labels and predictions: one pair per row, or for tensor targets, per sampled element.

    A program's `collate` or stream may have changed the order of the pairs.
    """

    labels: Floats
    predictions: Floats

    def evaluate(self, recipe: Recipe) -> Evaluation:
        """Compute the label's built-in metrics."""
        if isinstance(recipe.label, Survival):
            return evaluate_survival(self.labels, self.predictions)
        if isinstance(recipe.label, Numeric):
            return evaluate_numbers(untransformed(recipe.label, self.labels), self.predictions)
        return (evaluate_classes if recipe.classes else evaluate)(self.labels, self.predictions)

    def evaluate_with_loss(self, recipe: Recipe) -> Evaluation:
        """Like `evaluate`, and select the log loss or, for a numeric label, the root mean squared error."""
        evaluation = self.evaluate(recipe)
        loss = evaluation.log_loss
        if loss is None:
            loss = root_mean_squared_error(self.labels, self.predictions)
        return evaluation if loss is None else replace(evaluation, metrics={LOSS: loss}, selected=LOSS)

    def report_metrics(self, recipe: Recipe) -> dict[str, float | None]:
        """The metrics that only a member's own reports have. A job neither computes nor publishes them."""
        if isinstance(recipe.label, Numeric):
            return {"rmse": root_mean_squared_error(untransformed(recipe.label, self.labels), self.predictions)}
        if not recipe.is_classification:
            return {}
        metrics = {"average_precision": average_precision(self.labels, self.predictions)}
        if len(recipe.classes) == 2:
            # The class of interest may come first, as in bad and good.
            metrics["average_precision_first"] = average_precision(1 - self.labels, self.predictions[:, 0])
        return metrics
