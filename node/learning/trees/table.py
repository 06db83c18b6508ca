"""A member's rows, as the trees need them."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.learning.data.holdout import split_holdout
from node.learning.data.table import Floats, Rows, read_rows
from node.learning.spec.forest import Feature
from node.learning.spec.recipe import Recipe
from node.learning.trees.histograms import Bins
from node.learning.trees.matrix import matrix_of

BLOCK_CELLS: Final = 1 << 20


@dataclass(frozen=True, slots=True, eq=False)
class Table:
    """The training rows, followed by the held-out rows. Reading features may raise `LearnerError`."""

    recipe: Recipe
    training: int
    """The number of training rows."""
    labels: Floats
    weights: Floats | None
    """The sample weights as the file has them."""
    parts: Callable[[], Iterator[tuple[int, Rows]]]
    """Yields each row once, in runs of only training or only held-out rows, each with its first position."""

    @property
    def count(self) -> int:
        """The number of rows."""
        return len(self.labels)

    def blocks(self, features: Sequence[Feature]) -> Iterator[tuple[slice, NDArray[np.float32]]]:
        """Yield the positions and the matrix of one run of rows after another, in no particular order.

        A run has only training rows or only held-out rows. Each call may read the file again.
        """
        for start, rows in self.parts():
            yield slice(start, start + rows.count), matrix_of(self.recipe, features, rows)

    def binned(
        self, features: Sequence[Feature], sizes: Sequence[int], bins_of: Callable[[int, NDArray[np.float32]], Any]
    ) -> list[Bins]:
        """Return each feature's bin of every row: one byte, or two for a feature with more than 256 bins.

        `bins_of(index, values)` must return integers below `sizes[index]`.
        """
        columns: list[Bins] = [np.empty(self.count, np.min_scalar_type(size - 1)) for size in sizes]
        for positions, matrix in self.blocks(features):
            for index, column in enumerate(columns):
                column[positions] = bins_of(index, matrix[:, index])
        return columns


def open_table(recipe: Recipe, path: Path, split_key: bytes) -> Table:
    """Validate a member's file and split its rows. Raises `LearnerError`."""
    return table_of(recipe, *split_holdout(recipe, read_rows(recipe, path, labelled=True), path, split_key))


def table_of(recipe: Recipe, training: Rows, held_out: Rows | None = None) -> Table:
    """Return a table of labelled rows that are in memory."""
    runs = [(0, training)] if held_out is None else [(0, training), (training.count, held_out)]
    step = max(1, BLOCK_CELLS // len(recipe.columns))

    def parts() -> Iterator[tuple[int, Rows]]:
        for first, rows in runs:
            for start in range(0, rows.count, step):
                yield first + start, rows.part(np.arange(start, min(start + step, rows.count)))

    labels = np.concatenate([rows.labels for _, rows in runs if rows.labels is not None])
    weights = [rows.weights for _, rows in runs if rows.weights is not None]
    return Table(recipe, training.count, labels, np.concatenate(weights) if weights else None, parts)
