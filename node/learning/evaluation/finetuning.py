"""Fine-tunes a federated model on one member's rows, and compares it with that model and with a local-only one.

Both local models get the same search. Each learning rate trains with early stopping on a fifth of the training rows,
and the best schedule then trains again on all of them. The job's validation rows are used only for the final scores.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import torch

from node.learning.data.codes import code_warnings
from node.learning.data.examples import check_classes
from node.learning.data.features import features_of, labels_of, weights_of
from node.learning.data.holdout import tuning_mask
from node.learning.data.rows import Rows
from node.learning.evaluation.baseline import initial_model, train_rounds
from node.learning.evaluation.reports import (
    MODEL_TITLES,
    JobSplit,
    ModelComparison,
    ModelName,
    Schedule,
    Search,
)
from node.learning.evaluation.rescaling import rescaled
from node.learning.evaluation.scoring import compare, read_approved, score, selection_in
from node.learning.evaluation.tree_tuning import TreeTrainer
from node.learning.evaluation.validation import evaluate_rows
from node.learning.program.instance import release_instance
from node.learning.spec.modelfile import open_model, write_fine_tuned
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Program, Recipe
from node.learning.spec.trees import Trees
from node.learning.training.start_model import with_start_file
from node.ml.ports import LearnerError

RATE_FACTORS: Final = (1.0, 3.0, 0.2)
"""Multiples of the job's learning rate to try. The smallest also helps if a single round already overfits."""
PATIENCE_MIN: Final = 5
ROUNDS_MIN: Final = 20
_UNDEFINED: Final = (-math.inf, -math.inf)
_PAIRS: Final[tuple[tuple[ModelName, ModelName], ...]] = (
    ("federated", "local_only"),
    ("fine_tuned", "local_only"),
    ("fine_tuned", "federated"),
)

_Model = tuple[Preprocessing, bytes]


def default_rounds(job_rounds: int) -> int:
    """The default limit on rounds. It is generous, so that the local-only model does not lose for lack of training."""
    return max(ROUNDS_MIN, 2 * job_rounds)


def finetune(
    file: bytes,
    data: Path,
    split: JobSplit,
    search: Search,
    progress: Callable[[str], None] = lambda _line: None,
    read_as: Sequence[str] = (),
) -> tuple[ModelComparison, bytes]:
    """Fine-tune a job's model file. Returns the comparison and the new model file. Raises `LearnerError`.

    `read_as` is as in `read_approved`.
    """
    preprocessing_json, parameters = open_model(file)
    preprocessing = read_preprocessing(preprocessing_json)
    recipe, notes = preprocessing.recipe, []
    if not isinstance(recipe.model, Program):
        torch.set_num_threads(1)
    untrained = None
    try:
        # This reloads the program, so it must precede `load_data`, which may set its globals.
        untrained = with_start_file(_local_recipe(recipe).model_copy(update={"start": None}), recipe.next_version)
    except LearnerError as error:
        notes.append(f"could not build a local-only model: {error}")
    rows, is_held_out, groups = read_approved(recipe, data, split, read_as)
    notes += [*check_classes(rows, is_strict=False), *code_warnings(recipe, rows)]
    # The first note counts the excluded rows.
    notes += rows.notes[:1] if rows.unlabelled else ()
    is_tuning = tuning_mask(recipe, rows, data, groups, ~is_held_out)
    masks = (~is_held_out, ~is_held_out & ~is_tuning, is_tuning, is_held_out)
    training, fitting, tuning, validation = (rows.part(np.flatnonzero(mask)) for mask in masks)
    if not fitting.count or not tuning.count:
        raise LearnerError(f"Too few training rows or groups ({training.count} rows) to set some aside for tuning.")
    trainer: _Trainer | TreeTrainer
    if isinstance(recipe.model, Trees):
        trainer = TreeTrainer(training, fitting, tuning, search.rounds_max, progress)
        rates = [recipe.model.learning_rate]
    else:
        trainer = _Trainer(training, fitting, tuning, search.rounds_max, progress)
        rates = [factor * recipe.training.learning_rate for factor in RATE_FACTORS]

    models: dict[ModelName, _Model] = {"federated": (preprocessing, parameters)}
    schedules: dict[ModelName, Schedule] = {}
    changes = {"recipe": _local_recipe(recipe), "epsilon_excludes_starting_model": False}
    shared = rescaled(preprocessing.model_copy(update=changes), parameters, training)
    chosen_rates = rates if search.learning_rate is None else [search.learning_rate]
    models["fine_tuned"], schedules["fine_tuned"] = trainer.train("fine_tuned", shared, chosen_rates)
    if not schedules["fine_tuned"].rounds:
        models["fine_tuned"] = models["federated"]
    try:
        if untrained is not None:
            initial = initial_model(*untrained, training)
            models["local_only"], schedules["local_only"] = trainer.train("local_only", initial, rates)
    except LearnerError as error:
        notes.append(f"could not train a local-only model: {error}")

    progress("scoring the models on the validation rows")
    release_instance()
    scores = {name: score(*model, validation, groups[is_held_out]) for name, model in models.items()}
    comparison = ModelComparison(
        training_rows=training.count,
        tuning_rows=tuning.count,
        local_only=scores["local_only"].report if "local_only" in scores else None,
        federated=scores["federated"].report,
        fine_tuned=scores["fine_tuned"].report,
        local_only_schedule=schedules.get("local_only"),
        fine_tuned_schedule=schedules["fine_tuned"],
        differences=tuple(compare(scores, model, baseline) for model, baseline in _PAIRS if baseline in scores),
        notes=(*notes, *_schedule_notes(recipe, schedules, search.rounds_max)),
    )
    preprocessing, parameters = models["fine_tuned"]
    return comparison, write_fine_tuned(file, parameters, preprocessing.numeric)


@dataclass(frozen=True, slots=True)
class _Trainer:
    """Chooses a schedule and trains with it. It never receives the validation rows."""

    training: Rows
    fitting: Rows
    """The training rows without the tuning rows."""
    tuning: Rows
    rounds_max: int
    progress: Callable[[str], None]

    def train(self, name: ModelName, start: _Model, rates: Sequence[float]) -> tuple[_Model, Schedule]:
        schedule = self._search(MODEL_TITLES[name], start, rates)
        preprocessing, parameters = start
        for number, trained in enumerate(_rounds(start, self.training, schedule), 1):
            self.progress(f"training the {MODEL_TITLES[name]} model: round {number} of {schedule.rounds}")
            parameters = trained
        return (preprocessing, parameters), schedule

    def _search(self, title: str, start: _Model, rates: Sequence[float]) -> Schedule:
        candidates = [(self._merit(*start), Schedule(rates[0], 0))]
        patience, failure = max(PATIENCE_MIN, self.rounds_max // 8), None
        for rate in rates:
            best_merit, best_round = _UNDEFINED, 0
            try:
                for number, parameters in enumerate(_rounds(start, self.fitting, Schedule(rate, self.rounds_max)), 1):
                    self.progress(f"tuning the {title} model: learning rate {rate:.3g}, round {number}")
                    merit = self._merit(start[0], parameters)
                    candidates.append((merit, Schedule(rate, number)))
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

    def _merit(self, preprocessing: Preprocessing, parameters: bytes) -> tuple[float, float]:
        """The job's metric on the tuning rows, then a loss for when it is tied or undefined. Higher is better."""
        selection, evaluation = (
            selection_in(preprocessing.recipe),
            evaluate_rows(preprocessing, parameters, self.tuning),
        )
        value = evaluation.value_of(selection.name)
        loss = evaluation.mean_error if evaluation.log_loss is None else evaluation.log_loss
        tie_break = -math.inf if loss is None else -loss
        if value is None:
            return -math.inf, tie_break
        return value if selection.maximize else -value, tie_break


def _rounds(start: _Model, rows: Rows, schedule: Schedule) -> Iterator[bytes]:
    preprocessing, parameters = start
    training = preprocessing.recipe.training.model_copy(update={"learning_rate": schedule.learning_rate})
    recipe = preprocessing.recipe.model_copy(update={"training": training})
    preprocessing = preprocessing.model_copy(update={"recipe": recipe})
    # Discard the state, such as an optimizer, that a program kept from an earlier run.
    release_instance()
    features, labels = features_of(preprocessing, rows), labels_of(preprocessing, rows)
    weights = weights_of(recipe, rows)
    # The model file may be shared, so the noise that a program adds must stay unpredictable.
    return train_rounds(preprocessing, parameters, features, labels, schedule.rounds, weights, secret_seeds=True)


def _local_recipe(recipe: Recipe) -> Recipe:
    """The recipe without what serves only federated training, and with its learning rate schedule restarted."""
    if recipe.is_trees:
        return recipe
    training = recipe.training.model_copy(update={"proximal_mu": 0.0})
    start = recipe.start and recipe.start.model_copy(update={"rounds": 0})
    return recipe.model_copy(update={"privacy": None, "training": training, "start": start})


def _schedule_notes(recipe: Recipe, schedules: dict[ModelName, Schedule], rounds_max: int) -> Iterator[str]:
    unchanged = "gained no trees" if recipe.is_trees else "has its initial weights"
    for name, schedule in schedules.items():
        if schedule.rounds == rounds_max:
            yield f"the {MODEL_TITLES[name]} model was still improving in round {rounds_max}, its last: raise --rounds"
        elif not schedule.rounds:
            yield f"training did not help on the tuning rows, so the {MODEL_TITLES[name]} model {unchanged}"
