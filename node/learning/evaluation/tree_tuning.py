"""Grows a member's own trees for `lepton model finetune`: from scratch, or on top of the federated ones."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from node.learning.data.rows import Rows
from node.learning.evaluation.reports import MODEL_TITLES, ModelName, Schedule
from node.learning.spec.forest import Forest
from node.learning.spec.forest_codec import decode_forest, encode_forest
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.trees import Trees
from node.learning.trees.local import train_locally
from node.learning.trees.table import table_of

PATIENCE: Final = 40
"""The boosting rounds without improvement that end a search, unless the job has its own `patience`."""


@dataclass(frozen=True, slots=True)
class TreeTrainer:
    """Chooses the number of boosting rounds by early stopping, and retrains. It never receives the validation rows."""

    training: Rows
    fitting: Rows
    """The training rows without the tuning rows."""
    tuning: Rows
    rounds_max: int
    progress: Callable[[str], None]

    def train(
        self, name: ModelName, start: tuple[Preprocessing, bytes], rates: Sequence[float]
    ) -> tuple[tuple[Preprocessing, bytes], Schedule]:
        """Add trees to `start`, whose parameters are empty for a new model. Raises `LearnerError`."""
        (preprocessing, parameters), (rate,) = start, rates
        base = decode_forest(parameters) if parameters else None

        def grow(stage: str, rounds: int, rows: Rows, held_out: Rows | None) -> Forest:
            settings = preprocessing.recipe.model
            assert isinstance(settings, Trees), "only trees have this trainer"
            patience = None if held_out is None else settings.early_stopping_rounds or PATIENCE
            changes = {"n_estimators": rounds, "learning_rate": rate, "early_stopping_rounds": patience}
            recipe = preprocessing.recipe.model_copy(
                update={"model": settings.model_copy(update=changes), "held_out": held_out is not None}
            )
            return train_locally(
                preprocessing.model_copy(update={"recipe": recipe}),
                [table_of(recipe, rows, held_out)],
                base,
                lambda done: self.progress(f"{stage} the {MODEL_TITLES[name]} model: boosting round {done.rounds}"),
            )

        forest = grow("tuning", self.rounds_max, self.fitting, self.tuning)
        if rounds := forest.rounds - forest.inherited:
            forest = grow("training", rounds, self.training, None)
        return (preprocessing, encode_forest(forest)), Schedule(rate, rounds)
