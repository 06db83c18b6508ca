"""What `lepton model show` reports about a forest."""

from dataclasses import dataclass

from node.learning.spec.forest import Forest
from node.learning.trees.importance import Importance, importances
from node.learning.trees.prediction import depth_of


@dataclass(frozen=True, slots=True)
class ForestSummary:
    """The size and feature importances of gradient-boosted trees."""

    objective: str
    """XGBoost's name of the loss."""
    trees: int
    rounds: int
    """The number of boosting rounds. Each has one tree, or one per class if there are more than two."""
    depth: int
    """The depth of the deepest tree."""
    nodes: int
    best_round: int | None
    """The boosting round with the lowest validation loss, counting earlier jobs' rounds. None without such rows."""
    validation_loss: float | None
    """That round's pooled log loss, or RMSE for regression."""
    importances: tuple[Importance, ...]
    """Every feature, by descending gain."""


def summarize(forest: Forest) -> ForestSummary:
    """Describe a forest."""
    lowest = min(forest.validation_loss, default=None)
    return ForestSummary(
        forest.objective,
        len(forest.trees),
        forest.rounds,
        max(map(depth_of, forest.trees), default=0),
        sum(len(tree.feature) for tree in forest.trees),
        None if lowest is None else forest.inherited + forest.validation_loss.index(lowest),
        lowest,
        importances(forest),
    )
