"""The split of a dry run, and the warning if a random split overstates the score of a log."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np

from node.base.messages import Message
from node.base.ml.metrics import C_INDEX, Evaluation
from node.base.ml.ports import LearnerError
from node.learning.backends import backend_for
from node.learning.backends.interface import LocalJob, Split
from node.learning.data.arrays import Indices
from node.learning.data.holdout import Splitter, with_validation
from node.learning.data.rows import Rows
from node.learning.data.structure import find_structure
from node.learning.data.table import label_columns, read_table
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import Latest
from node.learning.spec.split_rule import ByGroup, ByRow, split_rule

_GAPS_MAX: Final = (("r_squared", "R²", 0.1), (C_INDEX, "C-index", 0.05), ("auc", "AUC", 0.05))
"""Each metric, its title, and a tenth of its range between guessing and a perfect model."""


def trial_split(recipe: Recipe, rows: Rows, data: Path) -> tuple[Indices, Indices, Split]:
    """The positions of the training rows and of the test rows, and what the model is fitted on. Raises `LearnerError`.

    Early stopping gets validation rows of its own, so that the test rows select nothing.
    """
    splitter = Splitter(recipe, rows, data)
    is_test = splitter.test()
    has_own_split = rows.examples is not None and rows.examples.own_split() is not None
    if not is_test.any() and not has_own_split:
        advice = ""
        if isinstance(splitter.rule, ByGroup) and recipe.privacy is None:
            advice = (
                f" All rows have the same {splitter.rule.column}. To test on its latest rows, set "
                f"{_setting(Latest(latest=recipe.time or 'COLUMN'))}."
            )
        raise LearnerError(f"Too few rows or groups to hold any out for evaluation.{advice}")
    is_tuning = np.zeros_like(is_test)
    if recipe.held_out and backend_for(recipe).stops_early:
        is_tuning = splitter.tuning(~is_test)
    return np.flatnonzero(~is_test), np.flatnonzero(is_test), with_validation(rows, ~is_test, is_tuning)


def leakage_warnings(job: LocalJob, rows: Rows, data: Path, random: Evaluation) -> list[str]:
    """If the job splits a log at random, train again with the safe split, and warn if that scores much worse."""
    recipe = job.recipe
    if recipe.uses_load_data or not isinstance(split_rule(recipe), ByRow):
        return []
    try:
        structure = find_structure(read_table(data, rows.read_as, recipe), label_columns(recipe))
        if structure is None:
            return []
        safe = _score(job, structure.held_out, rows, data)
        if recipe.privacy is not None:
            random = _score(job, recipe.held_out, rows, data)
    except LearnerError:
        # The job itself needs neither the other columns nor the other split.
        return []
    advice = f"Set {_setting(structure.held_out)} in [recipe]"
    if recipe.privacy is not None and isinstance(structure.held_out, Latest):
        advice = "A private job cannot split by time, so test its model on a later file"
    advice = f"The table looks like a log: {structure.evidence}. {advice}"
    return _compare(random, safe, structure.held_out, advice)


def _compare(random: Evaluation, safe: Evaluation, held_out: str | Latest, advice: str) -> list[str]:
    for metric, title, gap_max in _GAPS_MAX:
        high, low = random.value_of(metric), safe.value_of(metric)
        if high is None or low is None or not safe.has_enough_rows:
            continue
        if high - low > max(gap_max, 2 * (safe.auc_error or 0)):
            warning = Message.finding(
                "random-split-leaks",
                "the job's random split gives {metric} {high:.2f}, but a split by {column} only {low:.2f}. {advice}",
                metric=title,
                high=high,
                low=low,
                column=held_out.latest if isinstance(held_out, Latest) else held_out,
                advice=advice,
            )
            return [warning]
    return []


def _score(job: LocalJob, held_out: bool | str | Latest, rows: Rows, data: Path) -> Evaluation:
    """Train without noise, which would blur the comparison."""
    recipe = job.recipe.model_copy(update={"held_out": held_out, "privacy": None, "time": None})
    backend = backend_for(recipe)
    _, test, split = trial_split(recipe, rows, data)
    model = backend.fit_local(replace(job, recipe=recipe, splits=[split], progress=lambda _round: None))
    return backend.score(model, rows.part(test))[0]


def _setting(held_out: str | Latest) -> str:
    if isinstance(held_out, Latest):
        return f"held_out = {{ latest = {json.dumps(held_out.latest, ensure_ascii=False)} }}"
    return f"held_out = {json.dumps(held_out, ensure_ascii=False)}"
