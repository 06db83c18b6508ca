"""A member's rows, as the trees need them."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.learning.data.anchors import anchors_of, scales_of, targets_of
from node.learning.data.arrays import Floats
from node.learning.data.features import capped
from node.learning.data.holdout import split_holdout
from node.learning.data.rows import Rows
from node.learning.data.streaming import StreamedRows, block_rows, read_or_stream
from node.learning.spec.forest import Feature
from node.learning.spec.recipe import Recipe
from node.learning.trees.histograms import Bins
from node.learning.trees.matrix import matrix_of

PARQUET_FEATURES_MAX: Final = 16
"""How many features to read in one pass. Reading Parquet takes up to 3 MB for each column."""


@dataclass(frozen=True, slots=True, eq=False)
class Table:
    """The training rows, followed by the held-out rows. Reading features may raise `LearnerError`."""

    recipe: Recipe
    training: int
    """The number of training rows."""
    labels: Floats
    weights: Floats | None
    """The sample weights as the file has them, times a forecast's own, which are 0 for rows without an anchor."""
    parts: Callable[[Collection[str]], Iterator[tuple[int, Rows]]]
    """Yields at least the named columns, in runs of only training or only held-out rows, each with its position."""
    features_max: int | None = None
    """How many features `columns` reads in one pass, if the file can be read by column."""
    anchors: Floats | None = None
    """From `anchors_of`, with `relative`. A file with history features is never streamed."""
    held_out: Rows | None = None
    """The held-out rows of a forecast that corrects a naive rule. Its `labels` are changes."""

    @property
    def count(self) -> int:
        """The number of rows."""
        return len(self.labels)

    def blocks(self, features: Sequence[Feature]) -> Iterator[tuple[slice, NDArray[np.float32]]]:
        """Yield the positions and the matrix of one run of rows after another, in no particular order.

        A run has only training rows or only held-out rows. Each call may read the file again.
        """
        for start, rows in self.parts({feature.column for feature in features}):
            yield slice(start, start + rows.count), matrix_of(self.recipe, features, rows)

    def columns(self, features: Mapping[int, Feature]) -> Iterator[tuple[int, slice, NDArray[np.float32]]]:
        """Like `blocks`, for one feature at a time, with its key. This can take less memory."""
        keys, step = list(features), self.features_max or max(1, len(features))
        for first in range(0, len(keys), step):
            group = keys[first : first + step]
            for positions, matrix in self.blocks([features[key] for key in group]):
                yield from ((key, positions, values) for key, values in zip(group, matrix.T, strict=True))

    def binned(
        self, features: Sequence[Feature], sizes: Sequence[int], bins_of: Callable[[int, NDArray[np.float32]], Any]
    ) -> list[Bins]:
        """Return each feature's bin of every row: one byte, or two for a feature with more than 256 bins.

        `bins_of(index, values)` must return integers below `sizes[index]`.
        """
        columns: list[Bins] = [np.empty(self.count, np.min_scalar_type(size - 1)) for size in sizes]
        for index, positions, values in self.columns(dict(enumerate(features))):
            columns[index][positions] = bins_of(index, values)
        return columns


def open_table(recipe: Recipe, path: Path, split_key: bytes, loaded: Rows | StreamedRows | None = None) -> Table:
    """Validate a member's file and split its rows. Pass `loaded` to skip the validation. Raises `LearnerError`."""
    rows = read_or_stream(recipe, path, split_key) if loaded is None else loaded
    if isinstance(rows, Rows):
        return table_of(recipe, *split_holdout(recipe, rows, path, split_key))
    order = np.argsort(rows.is_held_out, kind="stable")
    labels, weights = rows.resident.labels, rows.resident.weights
    assert labels is not None
    # The table has its own copies.
    rest = replace(rows, resident=replace(rows.resident, labels=None, weights=None))
    features_max = PARQUET_FEATURES_MAX if rows.file.opened.is_columnar else None
    weights = None if weights is None else weights[order]
    return Table(recipe, rows.training, labels[order], weights, rest.by_block, features_max)


def table_of(recipe: Recipe, training: Rows, held_out: Rows | None = None) -> Table:
    """Return a table of labelled rows that are in memory."""
    runs = [(0, training)] if held_out is None else [(0, training), (training.count, held_out)]
    step = block_rows(len(recipe.inputs))

    def parts(_names: Collection[str]) -> Iterator[tuple[int, Rows]]:
        for first, rows in runs:
            for start in range(0, rows.count, step):
                yield first + start, rows.part(np.arange(start, min(start + step, rows.count)))

    labels = np.concatenate([rows.labels for _, rows in runs if rows.labels is not None])
    weights = _joined([rows.weights for _, rows in runs])
    if recipe.naive is not None:
        changes = np.concatenate([targets_of(recipe, rows, rows.labels) for _, rows in runs if rows.labels is not None])
        scales = np.concatenate([scales_of(recipe, rows) for _, rows in runs])
        weights = capped(scales, scales[: training.count].mean()) * (1.0 if weights is None else weights)
        return Table(recipe, training.count, changes, weights, parts, held_out=held_out)
    anchors = _joined([anchors_of(recipe, rows) for _, rows in runs])
    if anchors is not None:
        # A row without an anchor has no change to learn from.
        weights = np.where(np.isnan(anchors), 0.0, 1.0 if weights is None else weights)
    return Table(recipe, training.count, labels, weights, parts, anchors=anchors)


def _joined(runs: Sequence[Floats | None]) -> Floats | None:
    present = [values for values in runs if values is not None]
    return np.concatenate(present) if present else None
