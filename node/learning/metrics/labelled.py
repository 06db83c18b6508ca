"""A model's predictions, paired with the labels."""

import math
from dataclasses import dataclass, replace

import numpy as np

from node.learning.data.rows import Floats, untransformed
from node.learning.metrics.concordance import evaluate_survival
from node.learning.metrics.formulas import evaluate, evaluate_classes, evaluate_numbers
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe
from node.ml.metrics import Evaluation
from node.ml.selection import LOSS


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
        if not len(self.labels):
            return evaluation
        loss = evaluation.log_loss
        if loss is None:
            loss = math.sqrt(np.square(self.labels - self.predictions).mean())
        return replace(evaluation, metrics={LOSS: loss}, selected=LOSS)
