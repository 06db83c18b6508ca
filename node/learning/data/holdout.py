"""The splitter: a job's held-out rows, tuning rows, local test sets and folds.

The held-out rows depend on the data rather than the job, so later jobs that split the same way never train on rows that
evaluated an earlier model.
"""

from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Floats, Indices, Mask
from node.learning.data.persons import person_indices, with_persons
from node.learning.data.row_keys import Hashes, hashed, hashed_ids, hashed_rows, time_ranks
from node.learning.data.rows import Rows
from node.learning.data.split import deal, periods, quarter
from node.learning.data.survival import times_and_events
from node.learning.spec.columns import Survival
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import HOLDOUT_DIVISOR, ByGroup, ByTime, split_rule


class Splitter:
    """Splits all the `rows` that were read from `data`, by the recipe's `split_rule`. Methods raise `LearnerError`.

    `split_key` is a secret of at most 64 bytes that keeps others from predicting the held-out rows.
    """

    def __init__(self, recipe: Recipe, rows: Rows, data: Path, split_key: bytes = b"") -> None:
        self.rule = split_rule(recipe)
        self.rows = with_persons(recipe, rows, data)
        self._recipe = recipe
        self._data = data
        self._key = split_key
        if rows.examples is not None and not isinstance(recipe.held_out, bool):
            raise LearnerError(
                "held_out cannot name a column when the program uses load_data. Set held_out = true, and define "
                "group_ids(data, config) to keep related examples together."
            )

    def held_out(self) -> Mask:
        """The rows that the job holds out."""
        if not self._recipe.held_out:
            return np.zeros(self.rows.count, np.bool_)
        if (own := self._own_split()) is not None:
            return own
        if isinstance(self.rule, ByTime):
            return _latest_fifth(self.times)
        if self._uses_declared_group:
            return _fifth_of_groups(self.hashes)
        is_held_out: Mask = self.hashes % HOLDOUT_DIVISOR == 0
        assert len(is_held_out) == self.rows.count, "both passes read the same rows"
        return is_held_out if self._recipe.privacy is not None else _clear_if_all(is_held_out)

    def tuning(self, is_training: Mask) -> Mask:
        """A fifth of the training rows, for early stopping."""
        if isinstance(self.rule, ByTime):
            return _within(is_training, _latest_fifth(self.times[is_training]))
        # The next digit of the hash is independent of the one that chose the held-out rows.
        return _within(is_training, _fifth_of_groups(self.hashes[is_training] // HOLDOUT_DIVISOR))

    def test(self, seed: int = 0, among: Mask | None = None, classes: np.ndarray[Any, Any] | None = None) -> Mask:
        """The test rows of a local run: the latest fifth, a quarter of the groups, or a quarter of each class."""
        among = np.ones(self.rows.count, np.bool_) if among is None else among
        if (own := self._own_split()) is not None:
            return own & among
        if isinstance(self.rule, ByTime):
            return _within(among, _latest_fifth(self.times[among]))
        if self.groups is not None:
            distinct, groups = np.unique(self.groups[among], return_inverse=True)
            return _within(among, quarter([0] * len(distinct), seed)[groups])
        classes = self._classes() if classes is None else classes
        return _within(among, quarter(classes[among].tolist(), seed))

    def fold(self, fold: int, folds: int) -> tuple[Mask, Mask]:
        """The training rows and the test rows of a fold. There are no test rows if groups or times are too few.

        A temporal fold trains on all periods before its own. Fold 0 tests on the latest one.
        """
        if isinstance(self.rule, ByTime):
            numbers = periods(self.times, folds + 1)
            return numbers > fold, numbers == fold
        if self.groups is None:
            return self.random_fold(fold, folds)
        numbers = deal(np.zeros(self.groups.max() + 1), folds)[self.groups]
        return numbers != fold, numbers == fold

    def random_fold(self, fold: int, folds: int) -> tuple[Mask, Mask]:
        """Like `fold`, but stratified by class, whatever the rule is."""
        numbers = deal(self._classes(), folds)
        return numbers != fold, numbers == fold

    @cached_property
    def hashes(self) -> Hashes:
        """A keyed hash of each row, which is equal within a group."""
        rows, key = self.rows, self._key
        if rows.persons is not None and rows.examples is not None:
            return hashed(map(str.encode, rows.persons.dictionary.to_pylist()), key)[person_indices(rows)]
        if rows.persons is not None:
            return hashed_ids(rows.persons.dictionary, key)[person_indices(rows)]
        if rows.examples is not None:
            return hashed(rows.examples.group_ids(), key)
        if rows.timeline is None or not self._uses_declared_group:
            return hashed_rows(self._data, key, self.rule.column if isinstance(self.rule, ByGroup) else None, rows)
        has_id = rows.timeline.groups >= 0
        hashes = np.zeros(rows.count, np.uint64) if has_id.all() else hashed_rows(self._data, key, None, rows)
        hashes[has_id] = hashed_ids(rows.timeline.ids, key)[rows.timeline.groups[has_id]]
        return hashes

    @cached_property
    def groups(self) -> Indices | None:
        """The number of each row's group, if the split has groups."""
        examples = self.rows.examples
        if self.rows.persons is not None:
            return person_indices(self.rows)
        if examples is not None and examples.groups is not None:
            return np.unique(np.array(list(examples.group_ids()), object), return_inverse=True)[1]
        return np.unique(self.hashes, return_inverse=True)[1] if isinstance(self.rule, ByGroup) else None

    @cached_property
    def times(self) -> Floats:
        """Numbers that order the rows of a temporal split."""
        assert isinstance(self.rule, ByTime)
        if self.rows.timeline is not None and self.rule.column == self._recipe.time:
            return self.rows.timeline.times
        return time_ranks(self._data, self.rule.column, self.rows)

    @property
    def _uses_declared_group(self) -> bool:
        """False in a private job, where a group's side must not depend on which other groups there are."""
        return (
            self._recipe.privacy is None and isinstance(self.rule, ByGroup) and self.rule.column == self._recipe.group
        )

    def _own_split(self) -> Mask | None:
        return None if self.rows.examples is None else self.rows.examples.own_split()

    def _classes(self) -> np.ndarray[Any, Any]:
        """Events and censored rows count as classes."""
        labels = self.rows.labels
        if labels is not None and isinstance(self._recipe.label, Survival):
            return times_and_events(labels)[1]
        if labels is not None and self._recipe.is_classification:
            return labels
        return np.zeros(self.rows.count, np.int64)


def split_holdout(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> tuple[Rows, Rows | None]:
    """Return (training rows, held-out rows). The latter is None if the recipe doesn't set `held_out`.

    In a private job, held-out rows stay among the training rows with weight 0. The row count and the duration of a
    round then reveal nothing about the split. If the job has a privacy unit, both parts have their `persons`.
    """
    rows = with_persons(recipe, rows, data)
    if not recipe.held_out:
        return rows, None
    is_held_out = held_out_mask(recipe, rows, data, split_key)
    held_out = rows.part(np.flatnonzero(is_held_out))
    if recipe.privacy is not None:
        weights = np.where(is_held_out, 0.0, 1.0 if rows.weights is None else rows.weights)
        return replace(rows, weights=weights), held_out
    return rows.part(np.flatnonzero(~is_held_out)), held_out


def held_out_mask(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> Mask:
    """Return a mask of the rows that the job holds out. Raises `LearnerError`."""
    return Splitter(recipe, rows, data, split_key).held_out()


def with_validation(rows: Rows, is_training: Mask, is_tuning: Mask) -> tuple[Rows, Rows | None]:
    """Divide the training rows into those to fit and those that stop the training, unless either would be empty."""
    is_fitting = is_training & ~is_tuning
    if is_fitting.any() and is_tuning.any():
        return rows.part(np.flatnonzero(is_fitting)), rows.part(np.flatnonzero(is_tuning))
    return rows.part(np.flatnonzero(is_training)), None


def _fifth_of_groups(hashes: Hashes) -> Mask:
    """Choose each group by its own hash. If that gives none or most of a few groups, choose exactly a fifth."""
    distinct, groups = np.unique(hashes, return_inverse=True)
    digits = distinct % HOLDOUT_DIVISOR
    is_chosen = digits == 0
    if not 0 < is_chosen.sum() <= len(distinct) / 2:
        count = max(1, round(len(distinct) / HOLDOUT_DIVISOR))
        is_chosen[:] = False
        is_chosen[np.argsort(digits, kind="stable")[:count]] = True
    return _clear_if_all(is_chosen[groups])


def _latest_fifth(times: Floats) -> Mask:
    return _clear_if_all(periods(times, HOLDOUT_DIVISOR) == 0)


def _within(among: Mask, is_chosen: Mask) -> Mask:
    """Extend a mask of the rows in `among` to all rows."""
    mask = np.zeros_like(among)
    mask[among] = is_chosen
    return mask


def _clear_if_all(is_held_out: Mask) -> Mask:
    return is_held_out if not is_held_out.all() else np.zeros_like(is_held_out)
