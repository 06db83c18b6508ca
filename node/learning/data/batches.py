"""Shuffles a member's rows into mini-batches and reports training progress."""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

import numpy as np
import torch

from node.learning.data.features import Matrix
from node.learning.data.table import Floats
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

_PROGRESS_INTERVAL_S = 5.0

T = TypeVar("T")


class Batches:
    """The batches of one round. Targets are int64 class indices for a categorical label, otherwise float32."""

    def __init__(
        self,
        recipe: Recipe,
        features: Matrix,
        labels: Floats,
        weights: Floats | None,
        seed: str,
        device: torch.device,
        progress: Callable[[str], None],
    ) -> None:
        self.rows = len(labels)
        self._training = recipe.training
        self._inputs = torch.from_numpy(features)
        self._targets = torch.from_numpy(labels.astype(np.int64 if recipe.classes else np.float32))
        self._weights = None if weights is None else torch.from_numpy(weights.astype(np.float32))
        self._orders = batches_of(seed, self.rows, recipe.training.batch_rows)
        self._device = device
        self._progress = progress

    def epoch(self, number: int) -> Iterator[tuple[torch.Tensor, torch.Tensor, torch.Tensor | None]]:
        """Yield one shuffled epoch as (inputs, targets, weights) batches."""
        for rows in self._with_progress(number, next(self._orders)):
            yield self.take(rows)

    def chunks(self, number: int, rows_max: int) -> Iterator[torch.Tensor]:
        """Yield the row indices of a private job's epoch: every row exactly once, in chunks of up to `rows_max`."""
        return self._with_progress(number, torch.arange(self.rows).split(rows_max))

    def take(self, indices: torch.Tensor | None) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor | None]:
        """Return (inputs, targets, weights) of these rows, or of all rows."""
        rows = slice(None) if indices is None else indices
        weights = None if self._weights is None else self._weights[rows].to(self._device)
        return self._inputs[rows].to(self._device), self._targets[rows].to(self._device), weights

    def _with_progress(self, number: int, batches: Iterable[T]) -> Iterator[T]:
        line, reported_s = f"epoch {number} of {self._training.epochs}", time.monotonic()
        for batch in batches:
            yield batch
            if time.monotonic() - reported_s > _PROGRESS_INTERVAL_S:
                reported_s = time.monotonic()
                self._progress(line)
        self._progress(line)

    def __iter__(self) -> Iterator[tuple[torch.Tensor, torch.Tensor]]:
        """Yield (inputs, targets) for all epochs. A program's `train` iterates over this."""
        for number in range(1, self._training.epochs + 1):
            for inputs, targets, _ in self.epoch(number):
                yield inputs, targets

    def __len__(self) -> int:
        """Number of steps across all epochs, for learning rate schedulers."""
        return self._training.epochs * len(next(batches_of("", self.rows, self._training.batch_rows)))


def batches_of(seed: str, rows: int, batch_rows: int | None) -> Iterator[list[torch.Tensor | None]]:
    """Yield each epoch's batches of row indices. `[None]` means one full batch.

    Batches have at least five rows, and a smaller remainder joins the previous batch. Otherwise a strong weight decay
    could erase all but the last step, and the update would reveal a single row.
    """
    if batch_rows is None or batch_rows >= rows:
        yield from itertools.repeat([None])
        return
    rng = np.random.default_rng(int.from_bytes(hashlib.sha256(seed.encode()).digest(), "big"))
    starts = range(0, max(1, rows - CATEGORY_ROWS_MIN + 1), max(batch_rows, CATEGORY_ROWS_MIN))
    while True:
        order = torch.from_numpy(rng.permutation(rows))
        yield [order[start:stop] for start, stop in itertools.pairwise([*starts, rows])]
