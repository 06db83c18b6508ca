"""The backend of an evaluation job's worker. It scores with the model's own backend, and cannot train."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

import numpy as np

from node.base.messages import Message
from node.base.ml.metrics import REPORTED_CLASS_ROWS_MIN, REPORTED_ROWS_MIN, Evaluation
from node.base.ml.ports import LearnerError
from node.learning.backends.interface import Backend, LocalJob, Model, Source, Step, Summary
from node.learning.data.additions import coded_differently
from node.learning.data.code_scan import CODES_MAX
from node.learning.data.codes import suspected_codes
from node.learning.data.examples import check_classes, read_rows
from node.learning.data.ranges import outside_recipe
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows
from node.learning.script.scoring_findings import scoring_findings
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import OWN_COUNTS_NOTE, write_blob
from node.learning.spec.variables import EVALUATION_VARIABLE
from node.tables import describe_codes

_NO_TRAINING = "An evaluation only scores its model."


@dataclass(frozen=True, slots=True)
class ScoredRows:
    """The examples on which a member scores the model."""

    preprocessing: Preprocessing
    rows: Rows


class ScoringOnly(Backend[ScoredRows]):
    """Scores all labelled examples, as `lepton model evaluate --data` does, unless a program splits them itself."""

    def __init__(self, inner: Backend[Any]) -> None:
        self._inner = inner

    def read(self, recipe: Recipe, source: Source) -> Rows:
        os.environ[EVALUATION_VARIABLE] = "1"
        return read_rows(recipe, source.path, labelled=True, read_as=source.read_as)

    def summarize(
        self, recipe_json: bytes, source: Source, read: Callable[[], Rows | StreamedRows], *, finds_codes: bool
    ) -> Summary:
        recipe, rows = JobSpec.parse(recipe_json).recipe, read()
        assert isinstance(rows, Rows), "`read` streams nothing"
        check_classes(rows, is_strict=recipe.follows_pytorch)
        scored = _scored(rows)
        codes = suspected_codes(recipe, rows) if finds_codes else []
        header = {
            "kind": "done",
            "rows": scored.count,
            "notes": [*(note for note in rows.notes if note != OWN_COUNTS_NOTE), *_notes(recipe, rows, scored)],
            "reading": rows.reading,
            "outside": coded_differently(recipe, rows) | outside_recipe(recipe, rows),
            "codes": describe_codes(codes[:CODES_MAX]) if codes else "",
        }
        # The model has its scaling, so no statistics are needed.
        return header, [write_blob({}, {})]

    def load(self, preprocessing: Preprocessing, source: Source, read: Callable[[], Rows | StreamedRows]) -> ScoredRows:
        recipe = preprocessing.recipe
        if recipe.uses_load_data:
            rows = read()
        else:
            # Only the model has the categories of open columns.
            rows = read_rows(
                recipe, source.path, labelled=True, read_as=source.read_as, categories=preprocessing.categories
            )
        assert isinstance(rows, Rows), "`read` streams nothing"
        return ScoredRows(preprocessing, _scored(rows))

    def evaluate(self, data: ScoredRows, parameters: bytes) -> Evaluation:
        return self._inner.score((data.preprocessing, parameters), data.rows, is_shared=True)[0]

    def describe_device(self, recipe: Recipe) -> str:
        return self._inner.describe_device(recipe)

    def contribute(self, data: ScoredRows, state: bytes, step: Step) -> NoReturn:
        raise LearnerError(_NO_TRAINING)

    def predict(self, model: Model, rows: Rows, note: Callable[[str], None]) -> NoReturn:
        raise LearnerError(_NO_TRAINING)

    def fit_local(self, job: LocalJob) -> NoReturn:
        raise LearnerError(_NO_TRAINING)


def _scored(rows: Rows) -> Rows:
    if rows.examples is None or (is_validation := rows.examples.own_split()) is None:
        return rows
    if not is_validation.any():
        raise LearnerError("The model's code evaluates nothing. A script must pass `evaluate` to lepton.rounds.")
    return rows.part(np.flatnonzero(is_validation))


def _notes(recipe: Recipe, rows: Rows, scored: Rows) -> list[str]:
    notes: list[str] = []
    source = recipe.model.source if isinstance(recipe.model, Program) else ""
    # A script that knows of evaluations may validate on its training examples too.
    if rows.count > scored.count and "is_evaluation" not in source:
        template = (
            "the model's code splits your data itself: it scores its validation examples ({scored:,}), and not those "
            "that it would train on ({unused:,})"
        )
        unused = rows.count - scored.count
        notes.append(Message.finding("examples-not-scored", template, scored=scored.count, unused=unused))
    if recipe.family.is_resident:
        notes += scoring_findings(source)
    # With fewer examples in all, the approval stops for that.
    if recipe.is_classification and scored.labels is not None and scored.count >= REPORTED_ROWS_MIN:
        _, counts = np.unique(scored.labels, return_counts=True)
        if counts.min() < REPORTED_CLASS_ROWS_MIN:
            template = (
                "a class has fewer than {minimum} examples, so your AUC and F1 would be imprecise, and would describe "
                "those few examples. Use more data"
            )
            notes.append(Message.finding("few-scored-in-class", template, minimum=REPORTED_CLASS_ROWS_MIN))
    return notes
