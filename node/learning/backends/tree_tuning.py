"""Grows a member's own trees for `lepton model finetune`: from scratch, or on top of the federated ones."""

from collections.abc import Sequence
from typing import Final

from node.learning.backends.interface import Model, Tuned, Tuner
from node.learning.data.rows import Rows
from node.learning.spec.forest import Forest
from node.learning.spec.forest_codec import decode_forest, encode_forest
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import Trees
from node.learning.trees.local import train_locally
from node.learning.trees.table import table_of

PATIENCE: Final = 40
"""The boosting rounds without improvement that end a search, unless the job has its own `patience`."""


class TreeTuner(Tuner):
    """Chooses the number of boosting rounds by early stopping, and retrains."""

    unchanged = "gained no trees"

    def rates(self, recipe: Recipe) -> list[float]:
        assert isinstance(recipe.model, Trees), "only trees have this tuner"
        return [recipe.model.learning_rate]

    def train(self, title: str, start: Model, rates: Sequence[float]) -> Tuned:
        """Add trees to `start`, whose parameters are empty for a new model. Raises `LearnerError`."""
        (preprocessing, parameters), (rate,) = start, rates
        base = decode_forest(parameters) if parameters else None

        def grow(stage: str, rounds: int, rows: Rows, held_out: Rows | None) -> Forest:
            settings = preprocessing.recipe.model
            assert isinstance(settings, Trees), "only trees have this tuner"
            patience = None if held_out is None else settings.early_stopping_rounds or PATIENCE
            changes = {"n_estimators": rounds, "learning_rate": rate, "early_stopping_rounds": patience}
            recipe = preprocessing.recipe.model_copy(
                update={"model": settings.model_copy(update=changes), "held_out": held_out is not None}
            )
            return train_locally(
                preprocessing.model_copy(update={"recipe": recipe}),
                [table_of(recipe, rows, held_out)],
                base,
                lambda done: self.progress(f"{stage} the {title} model: boosting round {done.rounds}"),
            )

        forest = grow("tuning", self.rounds_max, self.fitting, self.tuning)
        if rounds := forest.rounds - forest.inherited:
            forest = grow("training", rounds, self.training, None)
        return Tuned((preprocessing, encode_forest(forest)), rate, rounds)
