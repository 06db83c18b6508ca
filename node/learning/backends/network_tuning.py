"""Searches for a network's learning rate and number of rounds, for `lepton model finetune`."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.learning.backends.interface import Model, Tuned, Tuner
from node.learning.data.features import features_of, labels_of, weights_of
from node.learning.data.rows import Rows
from node.learning.program.instance import release_instance
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.training.local import train_rounds
from node.learning.training.rescaling import rescaled
from node.learning.training.validation import evaluate_network

RATE_FACTORS: Final = (1.0, 3.0, 0.2)
"""Multiples of the job's learning rate to try. The smallest also helps if a single round already overfits."""
PATIENCE_MIN: Final = 5
_UNDEFINED: Final = (-math.inf, -math.inf)


class NetworkTuner(Tuner):
    """Trains with each learning rate until the tuning rows stop improving, and then on all rows with the best."""

    unchanged = "has its initial weights"

    def rates(self, recipe: Recipe) -> list[float]:
        return [factor * recipe.training.learning_rate for factor in RATE_FACTORS]

    def train(self, title: str, start: Model, rates: Sequence[float]) -> Tuned:
        rate, rounds = self._search(title, start, rates)
        preprocessing, parameters = start
        for number, trained in enumerate(_rounds(start, self.training, rate, rounds), 1):
            self.progress(f"training the {title} model: round {number} of {rounds}")
            parameters = trained
        return Tuned((preprocessing, parameters), rate, rounds)

    def adapted(self, model: Model) -> Model:
        return rescaled(*model, self.training)

    def close(self) -> None:
        release_instance()

    def _search(self, title: str, start: Model, rates: Sequence[float]) -> tuple[float, int]:
        """The best learning rate and number of rounds."""
        candidates = [(self._merit(*start), (rates[0], 0))]
        patience, failure = max(PATIENCE_MIN, self.rounds_max // 8), None
        for rate in rates:
            best_merit, best_round = _UNDEFINED, 0
            try:
                for number, parameters in enumerate(_rounds(start, self.fitting, rate, self.rounds_max), 1):
                    self.progress(f"tuning the {title} model: learning rate {rate:.3g}, round {number}")
                    merit = self._merit(start[0], parameters)
                    candidates.append((merit, (rate, number)))
                    if merit > best_merit:
                        best_merit, best_round = merit, number
                    if number - best_round >= patience:
                        break
            except LearnerError as error:
                # Training may diverge at one rate and work at another.
                failure = error
        if failure is not None and len(candidates) == 1:
            raise failure
        merit, schedule = max(candidates, key=lambda candidate: candidate[0])
        if merit == _UNDEFINED:
            raise LearnerError(f"Too few rows to tune on: the job's metric is undefined on {self.tuning.count} rows.")
        return schedule

    def _merit(self, preprocessing: Preprocessing, parameters: Buffer) -> tuple[float, float]:
        """The job's metric on the tuning rows, then a loss for when it is tied or undefined. Higher is better."""
        selection = JobSpec.from_json(preprocessing.recipe.model_dump(mode="json")).selection
        evaluation, _ = evaluate_network(preprocessing, parameters, self.tuning)
        value = evaluation.value_of(selection.name)
        loss = evaluation.mean_error if evaluation.log_loss is None else evaluation.log_loss
        tie_break = -math.inf if loss is None else -loss
        if value is None:
            return -math.inf, tie_break
        return value if selection.maximize else -value, tie_break


def _rounds(start: Model, rows: Rows, rate: float, rounds: int) -> Iterator[bytes]:
    preprocessing, parameters = start
    training = preprocessing.recipe.training.model_copy(update={"learning_rate": rate})
    recipe = preprocessing.recipe.model_copy(update={"training": training})
    preprocessing = preprocessing.model_copy(update={"recipe": recipe})
    # Discard the state, such as an optimizer, that a program kept from an earlier run.
    release_instance()
    features, labels = features_of(preprocessing, rows), labels_of(preprocessing, rows)
    weights = weights_of(recipe, rows)
    # The model file may be shared, so the noise that a program adds must stay unpredictable.
    return train_rounds(preprocessing, bytes(parameters), features, labels, rounds, weights, secret_seeds=True)
