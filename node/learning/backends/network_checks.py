"""The dry run of a network, and the warnings about a program's predictions."""

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

import numpy as np

from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.backends.interface import DryRun, LocalJob
from node.learning.backends.scaling import local_scaling
from node.learning.backends.trial_rounds import measure_rounds, trial_model
from node.learning.data.additions import max_growth
from node.learning.data.features import lazy_features_of, training_data
from node.learning.data.persons import person_indices
from node.learning.data.rows import Rows
from node.learning.program.errors import NoPredictionsError
from node.learning.program.instance import instance_of, unsaved_buffer_notes
from node.learning.program.loader import program_function
from node.learning.program.table_findings import table_findings
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing, prepare
from node.learning.spec.privacy import delta_warnings
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.statistics import Scaling, categories_of
from node.learning.training.local import train_rounds
from node.learning.training.model import predict_each
from node.learning.training.private import RoundReport
from node.learning.training.private_gradients import FailedRows
from node.learning.training.validation import evaluate_network

_SUSPECT_ROWS_MIN: Final = 10
_SUSPECT_SPAN_MIN: Final = 0.25
"""The logits of a barely trained model can lie between 0 and 1 too, but they are all alike."""


def dry_run_network(job: LocalJob, test: Rows, max_update: float | None, published_rows: int) -> DryRun:
    """See `Backend.dry_run`."""
    recipe, rounds, ((train_rows, _),) = job.recipe, job.rounds, job.splits
    scaling = local_scaling(recipe, [train_rows], is_protected=True)
    preprocessing, initial = trial_model(job, scaling, published_rows)
    features, labels, weights = training_data(preprocessing, train_rows)
    private_rounds: list[RoundReport] = []
    failures: list[FailedRows] = []
    train = partial(train_rounds, preprocessing, initial, features, labels, rounds, persons=person_indices(train_rows))

    def trained_rounds() -> Iterator[tuple[bytes, None]]:
        for trained in train(weights, on_private_round=private_rounds.append):
            failures[:] = [report.failed for report in private_rounds if report.failed is not None]
            if failures and failures[-1].count == failures[-1].rows:
                raise LearnerError(str(failures[-1]))
            yield trained, None

    evaluate = partial(evaluate_network, preprocessing, rows=test)
    run = measure_rounds(job, preprocessing, initial, trained_rounds(), evaluate, max_update)
    _, parameters = run.model
    without_noise = None
    if recipe.privacy is not None:
        (noiseless,) = deque(train(weights, add_noise=False), 1)
        without_noise = evaluate(noiseless)[0]
    notes = [*(report.clipping for report in private_rounds[-1:]), *run.notes]
    notes += unsaved_buffer_notes(preprocessing)
    if isinstance(recipe.model, Program):
        notes += table_findings(recipe, instance_of(preprocessing).module)
    notes += delta_warnings(canonical_json(recipe.model_dump()), published_rows)
    notes += [str(failed) for failed in failures[-1:]]
    if isinstance(recipe.model, Program) and train_rows.labels is not None:
        outputs = list(predict_each(preprocessing, parameters, lazy_features_of(preprocessing, test)))
        notes += probability_warnings(recipe, outputs)
    notes += _predict_warnings(preprocessing, parameters, test)
    return replace(
        run,
        trained_on=len(features),
        update_values=preprocessing.length if recipe.start else _max_parameter_count(recipe, scaling),
        notes=tuple(notes),
        without_noise=without_noise,
        values_per_participant=max_growth(recipe),
    )


def probability_warnings(recipe: Recipe, outputs: Sequence[Any]) -> list[str]:
    """Warn if a program's logits look like probabilities, to which Lepton applies a second sigmoid or softmax."""
    outputs = [output for output in outputs if output is not None]
    if not isinstance(recipe.model, Program) or not recipe.is_classification or len(outputs) < _SUSPECT_ROWS_MIN:
        return []
    if any(output.ndim != bool(recipe.classes) for output in outputs):
        return []
    probabilities = np.clip(np.array(outputs), 1e-12, 1 - 1e-12)
    if recipe.classes:
        # Softmax ignores a constant, so restore the one with which each row sums to 1.
        logits = np.log(probabilities)
        logits += (1 - logits.sum(1, keepdims=True)) / len(recipe.classes)
    else:
        logits = np.log(probabilities / (1 - probabilities))
    if logits.min() < -1e-4 or logits.max() > 1 + 1e-4 or np.ptp(logits) < _SUSPECT_SPAN_MIN:
        return []
    source = "the model" if program_function(recipe, "predict") is None else "predict"
    return [
        f"all outputs of {source} lie between 0 and 1. If they are probabilities, Lepton's are wrong, because it "
        "expects logits: remove the final sigmoid or softmax, or define predict(model, batch) to return logits"
    ]


def _predict_warnings(preprocessing: Preprocessing, parameters: Buffer, rows: Rows) -> list[str]:
    """Warn if a program's `predict` fails on the first batch. Without a label, a job never calls it."""
    if preprocessing.recipe.label is not None or program_function(preprocessing.recipe, "predict") is None:
        return []
    try:
        next(predict_each(preprocessing, parameters, lazy_features_of(preprocessing, rows)), None)
    except NoPredictionsError:
        return []
    except LearnerError as error:
        return [
            Message.of(
                "the job can train, but `{lepton model predict}` would fail, so fix predict before you propose. "
                "{error}",
                error=error,
            )
        ]
    return []


def _max_parameter_count(recipe: Recipe, scaling: Scaling) -> int:
    """Count the parameters with all declared categories, since other members may have those that are rare here."""
    categories = {column.name: categories_of(column) for column in recipe.discrete}
    return prepare(recipe, Scaling(scaling.numeric, categories)).length
