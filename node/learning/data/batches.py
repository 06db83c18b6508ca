"""Cuts a member's rows into the batches of a training round, and reports progress as they are used."""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterator

import numpy as np
import torch

from node.learning.data.features import Matrix
from node.learning.data.table import Floats
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

_SILENCE_S = 5.0
"""How often progress is reported within a long epoch."""


class Batches:
    """The batches of one training round. Targets are the places of classes as int64, else float32."""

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
        self._truth = torch.from_numpy(labels.astype(np.int64 if recipe.classes else np.float32))
        self._weights = None if weights is None else torch.from_numpy(weights.astype(np.float32))
        self._orders = batches_of(seed, self.rows, recipe.training.batch_rows)
        self._device = device
        self._progress = progress

    def epoch(self, number: int) -> Iterator[tuple[torch.Tensor, torch.Tensor, torch.Tensor | None]]:
        """All rows in a new order, as batches of (inputs, targets, weights)."""
        line, told_s = f"epoch {number} of {self._training.epochs}", time.monotonic()
        for batch in next(self._orders):
            rows = slice(None) if batch is None else batch
            weights = None if self._weights is None else self._weights[rows].to(self._device)
            yield self._inputs[rows].to(self._device), self._truth[rows].to(self._device), weights
            if time.monotonic() - told_s > _SILENCE_S:
                told_s = time.monotonic()
                self._progress(line)
        self._progress(line)

    def __iter__(self) -> Iterator[tuple[torch.Tensor, torch.Tensor]]:
        """(inputs, targets) of all epochs, for a program that has its own loop."""
        for number in range(1, self._training.epochs + 1):
            for inputs, truth, _ in self.epoch(number):
                yield inputs, truth

    def __len__(self) -> int:
        """The steps of all epochs, which schedules of the learning rate need."""
        return self._training.epochs * len(next(batches_of("", self.rows, self._training.batch_rows)))


def batches_of(seed: str, rows: int, batch_rows: int | None) -> Iterator[list[torch.Tensor | None]]:
    """Per epoch the batches of row numbers; one None stands for all rows at once.

    None has under five rows: with a weight decay that lets a model forget all but its last step, the update would be
    that of a single row. The last rows go with those before them where they are too few.
    """
    if batch_rows is None or batch_rows >= rows:
        yield from itertools.repeat([None])
        return
    source = np.random.default_rng(int.from_bytes(hashlib.sha256(seed.encode()).digest(), "big"))
    starts = range(0, max(1, rows - CATEGORY_ROWS_MIN + 1), max(batch_rows, CATEGORY_ROWS_MIN))
    while True:
        order = torch.from_numpy(source.permutation(rows))
        yield [order[start:stop] for start, stop in itertools.pairwise([*starts, rows])]
