"""Dry-runs a job on one member's data, to preview its metrics and what it would share.

Loading, small-group suppression and training are the same as in a real job, but there is no aggregation.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
from pydantic import TypeAdapter

from node.base.types import OrgId
from node.learning.data.additions import max_growth
from node.learning.data.code_scan import naming_all_codes
from node.learning.data.examples import read_rows
from node.learning.data.features import lazy_features_of, statistics_of, training_data
from node.learning.data.holdout import group_hashes, local_test_mask, tuning_mask
from node.learning.data.persons import person_indices, with_persons
from node.learning.data.rows import Rows
from node.learning.data.split import split_groups, split_rows
from node.learning.data.summary import summarize
from node.learning.data.survival import times_and_events
from node.learning.evaluation.baseline import train_rounds
from node.learning.evaluation.predict import predict_warnings, probability_warnings
from node.learning.evaluation.tree_baseline import train_trees
from node.learning.evaluation.validation import evaluate_rows
from node.learning.program.devices import describe_device
from node.learning.program.instance import unsaved_buffer_notes
from node.learning.spec.columns import Survival
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import fine_spans
from node.learning.spec.preprocessing import pooled_layers, prepare, write_preprocessing
from node.learning.spec.privacy import delta_warnings
from node.learning.spec.recipe import Program, Recipe, canonical_json
from node.learning.spec.statistics import Blob, Scaling, categories_of, combine, read_blob
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import check_private_program, predict_each
from node.learning.training.private_gradients import FailedRows
from node.learning.training.start_model import with_start_file
from node.learning.trees.boosting import length_bound
from node.learning.trees.importance import importances
from node.ml.metrics import Evaluation
from node.ml.ports import LearnerError
from node.ml.precision import TensorPrecision, precision_notes, precision_report


@dataclass(frozen=True, slots=True)
class Boosted:
    """The trees of a dry run."""

    rounds: int
    """The boosting rounds that ran before the limit or early stopping."""
    kept_rounds: int
    """The boosting rounds in the model."""
    importances: Mapping[str, float]
    """Each feature's share of the gain, in descending order."""


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of a dry run."""

    rows: int
    """The count that the ledger would record: of rows or, with a privacy unit, of persons."""
    trained_on: int
    held_out: Evaluation
    """Metrics on the rows that the dry run held out."""
    round_s: float
    """Mean duration of a round."""
    told: Blob
    """The statistics that the other participants would receive."""
    update_values: int
    """Number of values in an update if every declared category gets a feature; for trees, a bound on a sum's."""
    update_norm: float
    """The largest L2 norm of any round's update; 0 for trees."""
    notes: tuple[str, ...]
    """The notes that approving the job would print."""
    outside: Mapping[str, str]
    """Out-of-range columns that would block approval, with the reasons."""
    without_noise: Evaluation | None = None
    """For a private job, the metrics of the same training with clipping but no noise."""
    precision: tuple[TensorPrecision, ...] = ()
    """For a job with `max_update`, the tensors that are clipped or underflow, each in its worst round."""
    values_per_participant: int = 0
    """The most that each participant's categories in open columns can add to `update_values`."""
    class_rows: tuple[int, ...] = ()
    """The number of held-out rows of each class. Empty unless each row has one class."""
    device: str = "cpu"
    """Describes the device that it trained on."""
    boosted: Boosted | None = None
    """Set for trees."""
    privacy_unit: str | None = None
    """The job's privacy unit, which says what `rows` counts."""

    @property
    def auc_error(self) -> float | None:
        """The standard error of the held-out AUC, if the label has two classes. The second counts as positive."""
        if len(self.class_rows) != 2:
            return self.held_out.auc_error
        return replace(self.held_out, negatives=self.class_rows[0], positives=self.class_rows[1]).auc_error


TRIAL: Final = TypeAdapter(Trial)
"""JSON codec for dry runs of programs, which run in a subprocess."""


def try_job(
    recipe_json: bytes,
    data: Path,
    rounds: int,
    progress: Callable[[int], None] = lambda _round: None,
    max_update: float | None = None,
    read_as: Sequence[str] = (),
) -> Trial:
    """Train on about three quarters of the rows and evaluate on the rest.

    `progress` is called with the number of each completed round. `max_update` is that of a secure or private job.
    Raises `LearnerError` if the job cannot train on this data.
    """
    if JobSpec.parse(recipe_json).is_trees:
        return _try_trees(recipe_json, data, rounds, progress, read_as)
    # Match the worker's thread count, so that the timing is representative.
    torch.set_num_threads(1)
    recipe, start = with_start_file(JobSpec.parse(recipe_json).recipe)
    with naming_all_codes(recipe, data, read_as):
        rows = read_rows(recipe, data, labelled=True, read_as=read_as)
    rows = with_persons(recipe, rows, data)
    summary, (blob,) = summarize(canonical_json(recipe.model_dump()), data, loaded=rows, finds_codes=True)
    check_private_program(recipe, rows)
    train_rows, test_rows = map(rows.part, _split(recipe, rows, data))
    scaling = combine(recipe, {OrgId("alone"): statistics_of(recipe, train_rows)}, withheld=False)
    preprocessing, initial = prepare_from(recipe, scaling, start)
    features, labels, weights = training_data(preprocessing, train_rows)
    document = write_preprocessing(preprocessing)
    reports: list[TensorPrecision] = []
    # A job evaluates the base model before each round, which can change a program's state.
    if evaluates := isinstance(recipe.model, Program) and bool(recipe.held_out):
        evaluate_rows(preprocessing, initial, test_rows)
    parameters, norm, round_s, started_s = initial, 0.0, 0.0, time.monotonic()
    failures: list[FailedRows] = []
    train = partial(train_rounds, preprocessing, initial, features, labels, rounds, persons=person_indices(train_rows))
    for number, trained in enumerate(train(weights, on_failed_rows=failures.append), 1):
        if failures and failures[-1].count == failures[-1].rows:
            raise LearnerError(str(failures[-1]))
        base, new = np.frombuffer(parameters, "<f4"), np.frombuffer(trained, "<f4")
        if max_update is not None:
            sizes = [(tensor.name, tensor.length) for tensor in preprocessing.layout]
            reports += precision_report(base, new, sizes, max_update, pooled_layers(document), fine_spans(document))
        norm, parameters = max(norm, float(np.linalg.norm(new - base))), trained
        round_s += (time.monotonic() - started_s) / rounds
        if evaluates and number < rounds:
            evaluate_rows(preprocessing, parameters, test_rows)
        progress(number)
        started_s = time.monotonic()
    worst = {report.name: report for report in sorted(reports, key=lambda report: (report.clipped, report.underflowed))}
    precision = tuple(worst.values())
    without_noise = None
    if recipe.privacy is not None:
        (noiseless,) = deque(train(weights, add_noise=False), 1)
        without_noise = evaluate_rows(preprocessing, noiseless, test_rows)
    notes = [*_data_notes(summary), *(precision_notes(precision, max_update) if max_update else ())]
    notes += unsaved_buffer_notes(preprocessing)
    notes += delta_warnings(recipe_json, summary["rows"])
    notes += [str(failed) for failed in failures[-1:]]
    if isinstance(recipe.model, Program) and rows.labels is not None:
        outputs = list(predict_each(preprocessing, parameters, lazy_features_of(preprocessing, test_rows)))
        notes += probability_warnings(recipe, outputs)
    notes += predict_warnings(preprocessing, parameters, test_rows)
    return Trial(
        rows=summary["rows"],
        trained_on=len(features),
        held_out=evaluate_rows(preprocessing, parameters, test_rows),
        round_s=round_s,
        told=read_blob(recipe, blob),
        update_values=preprocessing.length if recipe.start else _max_parameter_count(recipe, scaling),
        update_norm=norm,
        notes=tuple(notes),
        outside=summary["outside"],
        without_noise=without_noise,
        precision=precision,
        values_per_participant=max_growth(recipe),
        class_rows=_class_rows(recipe, test_rows),
        device=describe_device(has_own_loop=recipe.has_own_loop),
        privacy_unit=recipe.privacy_unit,
    )


def _try_trees(
    recipe_json: bytes, data: Path, rounds: int, progress: Callable[[int], None], read_as: Sequence[str]
) -> Trial:
    """Early stopping gets validation rows of its own, so that the test rows select nothing."""
    recipe = JobSpec.parse(recipe_json).recipe
    with naming_all_codes(recipe, data, read_as):
        rows = read_rows(recipe, data, labelled=True, read_as=read_as)
    summary, (blob,) = summarize(recipe_json, data, loaded=rows, finds_codes=True)
    train, test = _split(recipe, rows, data)
    is_training, validation_rows = np.isin(np.arange(rows.count), train), None
    if recipe.held_out:
        is_validation = tuning_mask(recipe, rows, data, group_hashes(recipe, rows, data, b""), is_training)
        if (is_training & ~is_validation).any():
            is_training, validation_rows = is_training & ~is_validation, rows.part(np.flatnonzero(is_validation))
    train_rows, test_rows, started_s = rows.part(np.flatnonzero(is_training)), rows.part(test), time.monotonic()
    try:
        preprocessing, forest = train_trees(recipe, [(train_rows, validation_rows)], rounds, progress)
    except LearnerError as error:
        raise LearnerError(f"{error} This run used only your rows; a job pools those of all participants.") from error
    elapsed_s, finished = time.monotonic() - started_s, len(forest.training_loss) - 1
    return Trial(
        rows=summary["rows"],
        trained_on=train_rows.count,
        held_out=evaluate_rows(preprocessing, encode_forest(forest), test_rows),
        round_s=elapsed_s / max(1, finished),
        told=read_blob(recipe, blob),
        update_values=length_bound(recipe),
        update_norm=0.0,
        notes=tuple(_data_notes(summary)),
        outside=summary["outside"],
        class_rows=_class_rows(recipe, test_rows),
        boosted=Boosted(finished, forest.rounds, {entry.feature: entry.share for entry in importances(forest)}),
    )


def _data_notes(summary: Mapping[str, Any]) -> list[str]:
    codes = [f"WARNING: approving the job with this data would stop: {summary['codes']}"] if summary["codes"] else []
    return [*codes, *summary["reading"], *summary["notes"]]


def _split(recipe: Recipe, rows: Rows, data: Path) -> tuple[list[int], list[int]]:
    """Return the positions of the training rows and of the test rows.

    Holds out rows by person, group or time if the job does, or else a quarter of each class. Events and censored rows
    count as classes.
    """
    if rows.examples is not None and (own := rows.examples.own_split()) is not None:
        return np.flatnonzero(~own).tolist(), np.flatnonzero(own).tolist()
    is_test = None
    if (persons := person_indices(rows)) is not None:
        is_test = split_groups(persons.tolist())
    elif not isinstance(recipe.held_out, bool):
        is_test = local_test_mask(data, recipe.held_out, rows=rows)
    elif rows.examples is not None and rows.examples.groups is not None:
        is_test = split_groups(list(rows.examples.group_ids()))
    if is_test is not None:
        train, test = np.flatnonzero(~is_test).tolist(), np.flatnonzero(is_test).tolist()
    elif rows.labels is not None and isinstance(recipe.label, Survival):
        train, test = split_rows(times_and_events(rows.labels)[1].tolist())
    else:
        has_classes = rows.labels is not None and recipe.is_classification
        train, test = split_rows(rows.labels.tolist() if rows.labels is not None and has_classes else [0] * rows.count)
    if not test:
        raise LearnerError("Too few rows or groups to hold any out for evaluation.")
    return train, test


def _class_rows(recipe: Recipe, rows: Rows) -> tuple[int, ...]:
    if rows.labels is None or not recipe.is_classification:
        return ()
    return tuple(np.bincount(rows.labels.astype(np.int64), minlength=len(recipe.classes) or 2).tolist())


def _max_parameter_count(recipe: Recipe, scaling: Scaling) -> int:
    """Count the parameters with all declared categories, since other members may have those that are rare here."""
    categories = {column.name: categories_of(column) for column in recipe.discrete}
    return prepare(recipe, Scaling(scaling.numeric, categories)).length
