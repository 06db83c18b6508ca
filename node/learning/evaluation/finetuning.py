"""Fine-tunes a federated model on one member's rows, and compares it with that model and with a local-only one.

Both local models get the same search. Each learning rate trains with early stopping on a fifth of the training rows,
and the best schedule then trains again on all of them. The job's validation rows are used only for the final scores.
"""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import numpy as np

from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.learning.backends import backend_for
from node.learning.backends.interface import Model, Tuner
from node.learning.backends.scaling import initial_model
from node.learning.data.codes import code_warnings
from node.learning.data.examples import check_classes
from node.learning.data.holdout import Splitter
from node.learning.evaluation.reports import (
    MODEL_TITLES,
    Difference,
    JobSplit,
    ModelComparison,
    ModelName,
    Schedule,
    Search,
)
from node.learning.evaluation.scoring import compare, read_approved, score
from node.learning.spec.modelfile import open_model, write_fine_tuned
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import Recipe

ROUNDS_MIN: Final = 20
_PAIRS: Final[tuple[tuple[ModelName, ModelName], ...]] = (
    ("federated", "local_only"),
    ("fine_tuned", "local_only"),
    ("fine_tuned", "federated"),
)


def default_rounds(job_rounds: int) -> int:
    """The default limit on rounds. It is generous, so that the local-only model does not lose for lack of training."""
    return max(ROUNDS_MIN, 2 * job_rounds)


def finetune(
    file: Buffer,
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
    backend = backend_for(recipe)
    if backend.tuner is None:
        raise LearnerError("This kind of model cannot be fine-tuned.")
    if not recipe.family.runs_program:
        backend.limit_threads()
    untrained = None
    try:
        # This reloads the program, so it must precede `load_data`, which may set its globals.
        untrained = backend.with_start(_local_recipe(recipe).model_copy(update={"start": None}), recipe.next_version)
    except LearnerError as error:
        notes.append(f"could not build a local-only model: {error}")
    rows, is_held_out, groups = read_approved(recipe, data, split, read_as)
    notes += [*check_classes(rows, is_strict=False), *code_warnings(recipe, rows)]
    # The first note counts the excluded rows.
    notes += [note for note in rows.notes[:1] if rows.unlabelled and note.startswith("excluded")]
    is_tuning = Splitter(recipe, rows, data, bytes.fromhex(split.key)).tuning(~is_held_out)
    masks = (~is_held_out, ~is_held_out & ~is_tuning, is_tuning, is_held_out)
    training, fitting, tuning, validation = (rows.part(np.flatnonzero(mask)) for mask in masks)
    if not fitting.count or not tuning.count:
        raise LearnerError(f"Too few training rows or groups ({training.count} rows) to set some aside for tuning.")
    tuner = backend.tuner(training, fitting, tuning, search.rounds_max, progress)
    rates = tuner.rates(recipe)

    models: dict[ModelName, Model] = {"federated": (preprocessing, parameters)}
    schedules: dict[ModelName, Schedule] = {}
    changes = {"recipe": _local_recipe(recipe), "epsilon_excludes_starting_model": False}
    shared = tuner.adapted((preprocessing.model_copy(update=changes), parameters))
    chosen_rates = rates if search.learning_rate is None else [search.learning_rate]
    models["fine_tuned"], schedules["fine_tuned"] = _train(tuner, "fine_tuned", shared, chosen_rates)
    if not schedules["fine_tuned"].rounds:
        models["fine_tuned"] = models["federated"]
    try:
        if untrained is not None:
            initial = initial_model(*untrained, training)
            models["local_only"], schedules["local_only"] = _train(tuner, "local_only", initial, rates)
    except LearnerError as error:
        notes.append(f"could not train a local-only model: {error}")

    progress("scoring the models on the validation rows")
    tuner.close()
    scores = {name: score(*model, validation, groups[is_held_out]) for name, model in models.items()}
    comparison = ModelComparison(
        training_rows=training.count,
        tuning_rows=tuning.count,
        local_only=scores["local_only"].report if "local_only" in scores else None,
        federated=scores["federated"].report,
        fine_tuned=scores["fine_tuned"].report,
        local_only_schedule=schedules.get("local_only"),
        fine_tuned_schedule=schedules["fine_tuned"],
        differences=tuple(
            Difference(model, baseline, *compare(scores[model], scores[baseline]))
            for model, baseline in _PAIRS
            if baseline in scores
        ),
        notes=(*notes, *_schedule_notes(tuner, schedules)),
    )
    preprocessing, parameters = models["fine_tuned"]
    return comparison, write_fine_tuned(file, parameters, preprocessing.numeric)


def _train(tuner: Tuner, name: ModelName, start: Model, rates: Sequence[float]) -> tuple[Model, Schedule]:
    tuned = tuner.train(MODEL_TITLES[name], start, rates)
    return tuned.model, Schedule(tuned.learning_rate, tuned.rounds)


def _local_recipe(recipe: Recipe) -> Recipe:
    """The recipe without what serves only federated training, and with its learning rate schedule restarted."""
    if "training" in recipe.family.inapplicable:
        return recipe
    training = recipe.training.model_copy(update={"proximal_mu": 0.0})
    start = recipe.start and recipe.start.model_copy(update={"rounds": 0, "schedule_rounds": None, "steps": None})
    return recipe.model_copy(update={"privacy": None, "training": training, "start": start})


def _schedule_notes(tuner: Tuner, schedules: dict[ModelName, Schedule]) -> Iterator[str]:
    rounds_max, unchanged = tuner.rounds_max, tuner.unchanged
    for name, schedule in schedules.items():
        if schedule.rounds == rounds_max:
            yield f"the {MODEL_TITLES[name]} model was still improving in round {rounds_max}, its last: raise --rounds"
        elif not schedule.rounds:
            yield f"training did not help on the tuning rows, so the {MODEL_TITLES[name]} model {unchanged}"
