"""Trains boosted trees in this process, for dry runs and baselines. The arithmetic is that of a job."""

from collections.abc import Callable, Sequence

from node.base.types import OrgId
from node.learning.data.features import statistics_of
from node.learning.data.rows import Rows
from node.learning.spec.forest import Forest
from node.learning.spec.preprocessing import Preprocessing, prepare
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import combine
from node.learning.trees.local import train_locally
from node.learning.trees.table import table_of
from node.ml.ports import LearnerError


def train_trees(
    recipe: Recipe,
    splits: Sequence[tuple[Rows, Rows | None]],
    rounds: int,
    progress: Callable[[int], None] = lambda _round: None,
) -> tuple[Preprocessing, Forest]:
    """Train for at most `rounds` boosting rounds on each member's training and validation rows.

    `progress` is called with the number of finished rounds. Raises `LearnerError`.
    """
    if recipe.start is not None:
        raise LearnerError("Trees cannot be trained locally from a `start`. Remove it from the recipe.")
    recipe = recipe.model_copy(update={"model": recipe.model.model_copy(update={"n_estimators": rounds})})
    blobs = {OrgId(f"m{index}"): statistics_of(recipe, rows, withhold=False) for index, (rows, _) in enumerate(splits)}
    preprocessing = prepare(recipe, combine(recipe, blobs, withheld=False))
    tables = [table_of(recipe, *split) for split in splits]
    return preprocessing, train_locally(preprocessing, tables, progress=lambda done: progress(done.rounds))
