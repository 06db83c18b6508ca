"""Scores a model with standard errors, and compares two models on the same rows.

A label's built-in metrics have closed forms, in `metrics.influence`. Other metrics need a pass of the model, so they
are computed on each of `BLOCKS` random blocks that keep groups together: the method of random groups (Wolter 2007,
chapter 2). Either way, a metric has error terms whose squares add up to its variance. Two models' terms are paired.
"""

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import numpy as np

from node.base.buffers.views import Buffer
from node.base.findings.acceptance import without_stops
from node.base.messages import Message
from node.base.ml.metrics import BUILT_IN_METRICS, C_INDEX, REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN, Evaluation
from node.base.ml.ports import LearnerError
from node.base.ml.selection import Selection
from node.learning.backends import backend_for
from node.learning.backends.interface import Model
from node.learning.data.arrays import Floats, Indices, Mask
from node.learning.data.codes import check_inputs, code_warnings
from node.learning.data.examples import check_classes, read_rows
from node.learning.data.holdout import Splitter, held_out_mask
from node.learning.data.persons import is_published_count, with_persons
from node.learning.data.row_keys import Hashes
from node.learning.data.rows import Rows
from node.learning.evaluation.curves import calibration_bins, roc_points
from node.learning.evaluation.naive import compare_with_naive
from node.learning.evaluation.reports import NOTES_MAX, Estimate, JobSplit, ModelReport, Verdict
from node.learning.evaluation.series.intervals import TooFewErrors, calibrate_and_test
from node.learning.evaluation.series.periods import history_notes, rows_since
from node.learning.evaluation.series.traces import traces_of
from node.learning.metrics.influence import Groups, error_terms
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.program.errors import ProgramError
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import ByGroup, split_rule

BLOCKS: Final = 20
_PER_CLASS_METRICS: Final = ("auc", "f1", C_INDEX)


@dataclass(frozen=True, slots=True)
class Scores:
    """A model's report, with the error terms that a paired comparison needs."""

    report: ModelReport
    terms: Floats | None
    """The error terms of the selection metric, if it has a standard error."""


@dataclass(frozen=True, slots=True)
class SelectedRows:
    """The labelled rows of a file, and the indices of those that a model is scored on."""

    rows: Rows
    scored: Indices
    training: Indices | None
    """The others, if a job's split has selected them."""
    groups: Hashes
    notes: list[str]

    def part(self) -> Rows:
        """The rows to score."""
        return self.rows if len(self.scored) == self.rows.count else self.rows.part(self.scored)


def report_on(
    file: Buffer,
    data: Path,
    split: JobSplit | None = None,
    *,
    read_as: Sequence[str] = (),
    since: str | None = None,
    with_traces: bool = False,
    interval: float | None = None,
) -> ModelReport:
    """Score a model file on all labelled rows of `data`, or on the validation rows of `split`. Raises `LearnerError`.

    `read_as` is as in `predict`. Without a split, the rows before `since` serve only as history.
    `interval` is the level of the prediction intervals to test, for a forecast that corrects a naive rule.
    """
    preprocessing_json, parameters = open_model(file)
    preprocessing = read_preprocessing(preprocessing_json)
    model = preprocessing, parameters
    selected = select_rows(model, data, split, read_as, since)
    rows, scored, training, notes = selected.rows, selected.scored, selected.training, selected.notes
    report = score(*model, selected.part(), selected.groups[scored]).report
    naive = compare_with_naive(model, rows, scored, training, notes.append)
    calibration, coverage = None, None
    if interval is not None:
        try:
            calibration, coverage = calibrate_and_test(model, rows, scored, interval)
        except TooFewErrors:
            notes.append(Message.of("there are too few rows to test {level:g}% intervals", level=100 * interval))
    traces = traces_of(model, rows, scored, calibration, notes.append) if with_traces else ()
    return replace(report, notes=tuple(notes[:NOTES_MAX]), naive=naive, traces=traces, coverage=coverage)


def select_rows(
    model: Model, data: Path, split: JobSplit | None, read_as: Sequence[str] = (), since: str | None = None
) -> SelectedRows:
    """Read and check the rows that `report_on` scores. Raises `LearnerError`."""
    preprocessing = model[0]
    recipe = preprocessing.recipe
    if split is None:
        # Metrics are unweighted, so a test file needs no weight column.
        unweighted = recipe.model_copy(update={"weight": None})
        rows = read_rows(unweighted, data, labelled=True, read_as=read_as, categories=preprocessing.categories)
    else:
        rows, is_held_out, groups = read_approved(recipe, data, split, read_as)
    # An older model's program was never checked, and cannot be changed.
    notes = check_classes(rows, is_strict=recipe.follows_pytorch)
    backend = backend_for(recipe)
    reading = [*rows.reading, *rows.notes]
    if split is not None:
        reading = without_stops(reading)  # The job's approval has decided these.
    notes += [*reading, *backend.notes_on_categories(model, rows)]
    if split is None:
        rows = backend.rows_to_score(recipe, rows, notes.append)
        notes[:0] = check_inputs(preprocessing, rows)
        groups = groups_in_file(recipe, rows, data, notes.append)
        scored = np.arange(rows.count) if since is None else rows_since(recipe, rows, since)
        training = None
        notes += _notes_on_history(recipe, rows, data, scored)
    else:
        notes[:0] = code_warnings(recipe, rows)
        scored = np.flatnonzero(is_held_out)
        training = np.flatnonzero(~is_held_out)
    notes += _notes_on_metrics(recipe, is_test_file=split is None)
    return SelectedRows(rows, scored, training, groups, notes)


def read_approved(recipe: Recipe, data: Path, split: JobSplit, read_as: Sequence[str]) -> tuple[Rows, Mask, Hashes]:
    """Return the job's rows, a mask of its validation rows, and each row's group. Raises `LearnerError`.

    `read_as` may declare more codes than the approval did. That moves no row across the job's split.
    """
    rows = read_rows(recipe, data, labelled=True, read_as=split.read_as)
    is_held_out = validation_mask(recipe, rows, data, split)
    groups = Splitter(recipe, rows, data, bytes.fromhex(split.key)).hashes
    if not read_as:
        return rows, is_held_out, groups
    reread = read_rows(recipe, data, labelled=True, read_as=(*split.read_as, *read_as))
    remains = np.ones(rows.count, np.bool_) if reread.kept is None else rows.select_kept(reread.kept)
    if not is_held_out[remains].any():
        raise LearnerError("None of the job's validation rows has a label with these missing codes.")
    return reread, is_held_out[remains], groups[remains]


def validation_mask(recipe: Recipe, rows: Rows, data: Path, split: JobSplit) -> Mask:
    """Return a mask of the job's validation rows. Raises `LearnerError` if there are none, or they have changed."""
    rows = with_persons(recipe, rows, data)
    is_held_out = held_out_mask(recipe, rows, data, bytes.fromhex(split.key))
    count = int(is_held_out.sum())
    approved = split.approved_rows
    is_same = approved == rows.count - count if recipe.privacy is None else is_published_count(approved, rows)
    if not is_same or split.validation_rows not in (None, count):
        raise LearnerError(
            "Cannot reproduce the job's validation rows: the split has different row counts than during the job. "
            "Restore held-out.key in the member's folder from a backup, or check that load_data is deterministic."
        )
    if not count:
        raise LearnerError(f"Too few rows or groups: the job held out none of your {rows.count} rows for validation.")
    return is_held_out


def evaluate_rows(preprocessing: Preprocessing, parameters: Buffer, rows: Rows) -> Evaluation:
    """Evaluate parameters on rows that were read with their labels. Raises `LearnerError`."""
    return backend_for(preprocessing.recipe).score((preprocessing, parameters), rows)[0]


def selection_of(recipe: Recipe) -> Selection:
    """The metric that selects the best model of a job with this recipe."""
    return JobSpec.from_json(recipe.model_dump(mode="json")).selection


def score(
    preprocessing: Preprocessing, parameters: Buffer, rows: Rows, groups: Hashes, selection: Selection | None = None
) -> Scores:
    """Score parameters on labelled rows. `groups` has a random id for each row's group. Raises `LearnerError`.

    `selection` replaces the model's own selection metric.
    """
    recipe = preprocessing.recipe
    selection = selection or selection_of(recipe)
    backend = backend_for(recipe)
    evaluation, outputs = backend.score((preprocessing, parameters), rows)
    values, terms = _values(recipe, evaluation, outputs), {}
    distinct, ranks = np.unique(groups, return_inverse=True)
    # A program that splits its own data cannot evaluate a part of it.
    if len(distinct) >= BLOCKS and (rows.examples is None or rows.examples.own_split() is None):
        if outputs is not None and rows.labels is not None:
            closed = error_terms(recipe, *_grouped_outputs(preprocessing, parameters, rows, outputs, ranks))
            built_in = _values(recipe, backend.measure(recipe, outputs), outputs)
            # A program's `evaluate` may return its own metric under the name of a built-in one.
            terms = {name: closed[name] for name, value in values.items() if built_in.get(name) == value}
        if values.keys() - terms.keys():
            terms = _random_groups(preprocessing, parameters, rows, ranks, values) | terms
    fewest = evaluation.fewest if selection.name in _PER_CLASS_METRICS else None
    has_enough_rows = (
        rows.count >= REPORTED_ROWS_MIN
        and len(distinct) >= BLOCKS
        and selection.name in values
        and (fewest is None or fewest >= REPORTED_CLASS_ROWS_MIN)
    )
    metrics = {name: Estimate(value, _standard_error(terms.get(name))) for name, value in values.items()}
    report = ModelReport(rows.count, selection.name, selection.maximize, has_enough_rows, metrics)
    if outputs is not None and recipe.is_classification:
        pairs = outputs.labels, outputs.predictions
        report = replace(report, roc=roc_points(*pairs), calibration=calibration_bins(*pairs))
    return Scores(report, terms.get(selection.name))


def compare(first: Scores, second: Scores) -> tuple[Estimate | None, Verdict]:
    """The first model's metric minus the second's, and the verdict of a paired t-test on their error terms.

    Both must have been scored on the same rows and groups.
    """
    if first.report.headline is None or second.report.headline is None:
        return None, "too_few_rows"
    one, other = first.terms, second.terms
    paired = None if one is None or other is None or len(one) != len(other) else one - other
    estimate = Estimate(first.report.headline.value - second.report.headline.value, _standard_error(paired))
    if paired is None or estimate.standard_error is None or not first.report.has_enough_rows:
        return estimate, "too_few_rows"
    if abs(estimate.value) <= _t_95(len(paired) - 1) * estimate.standard_error:
        return estimate, "inconclusive"
    return estimate, "better" if (estimate.value > 0) == first.report.maximize else "worse"


def _notes_on_metrics(recipe: Recipe, *, is_test_file: bool) -> Iterator[str]:
    if recipe.weight is not None and not recipe.uses_load_data:
        also = Message.of(", so rows with weight 0 count too") if is_test_file else ""
        yield Message.of(
            "the metrics ignore the sample weights in column {column}{also}", column=recipe.weight, also=also
        )
    if len(recipe.classes) == 2:
        template = "average precision treats {second} as positive; the first class is {first}"
        yield Message.of(template, first=recipe.classes[0], second=recipe.classes[1])


def _notes_on_history(recipe: Recipe, rows: Rows, data: Path, scored: Indices) -> Iterator[str]:
    if recipe.history is not None and rows.kept is not None:
        # Unlabelled rows are history too.
        scored = np.flatnonzero(rows.kept)[scored]
        rows = read_rows(recipe, data, labelled=False, read_as=rows.read_as)
    return history_notes(recipe, rows, scored, Message.of("to score only later rows, use {--since}"), shows_ids=False)


def groups_in_file(recipe: Recipe, rows: Rows, data: Path, note: Callable[[str], None]) -> Hashes:
    """The groups of a file's rows, if the job has groups and the file identifies them. Otherwise each row is one."""
    rule = split_rule(recipe)
    if rows.examples is not None or isinstance(rule, ByGroup):
        with suppress(LearnerError):
            return Splitter(recipe, rows, data).hashes
    if isinstance(rule, ByGroup):
        template = "could not group the rows by {column}: standard errors assume independent rows"
        note(Message.of(template, column=rule.column))
    return np.random.default_rng(0).permutation(rows.count).astype(np.uint64)


def _grouped_outputs(
    preprocessing: Preprocessing, parameters: Buffer, rows: Rows, outputs: LabelledOutputs, groups: Groups
) -> tuple[LabelledOutputs, Groups]:
    """Outputs with the group of each. If a program may have reordered them, blocks take the place of groups."""
    if rows.examples is None or not (rows.examples.has_own_collate or rows.examples.is_stream):
        return outputs, groups
    backend = backend_for(preprocessing.recipe)
    parts = [backend.outputs((preprocessing, parameters), block) for block in _blocks(rows, groups)]
    joined = LabelledOutputs(*map(np.concatenate, zip(*((one.labels, one.predictions) for one in parts), strict=True)))
    return joined, np.repeat(np.arange(BLOCKS), [len(part.labels) for part in parts])


def _random_groups(
    preprocessing: Preprocessing, parameters: Buffer, rows: Rows, groups: Groups, names: Collection[str]
) -> dict[str, Floats]:
    """The error terms of each metric that is defined in every block."""
    recipe, model = preprocessing.recipe, (preprocessing, parameters)
    try:
        parts = [_values(recipe, *backend_for(recipe).score(model, block)) for block in _blocks(rows, groups)]
    except ProgramError:
        # The program evaluated all rows, but a block may be too small for it or lack a class.
        return {}
    found = {name: np.array([part[name] for part in parts]) for name in names if all(name in part for part in parts)}
    return {name: (values - values.mean()) / math.sqrt(BLOCKS * (BLOCKS - 1)) for name, values in found.items()}


def _blocks(rows: Rows, groups: Groups) -> Iterator[Rows]:
    return (rows.part(np.flatnonzero(groups % BLOCKS == block)) for block in range(BLOCKS))


def _values(recipe: Recipe, evaluation: Evaluation, outputs: LabelledOutputs | None) -> dict[str, float]:
    """The metrics that are defined. A program's own take precedence."""
    values = {name: evaluation.value_of(name) for name in (*evaluation.metrics, *BUILT_IN_METRICS)}
    for name, value in ({} if outputs is None else outputs.report_metrics(recipe)).items():
        values.setdefault(name, value)
    return {name: value for name, value in values.items() if value is not None and math.isfinite(value)}


def _standard_error(terms: Floats | None) -> float | None:
    return error if terms is not None and math.isfinite(error := float(np.linalg.norm(terms))) else None


def _t_95(freedom: int) -> float:
    """The 97.5th percentile of Student's t distribution, within 0.001 (Abramowitz and Stegun 1964, 26.7.5)."""
    return 1.96 + 2.3723 / freedom + 2.8225 / freedom**2
