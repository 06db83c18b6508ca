"""Divides a member's rows into batches: shuffled for training, and in order for validation and prediction."""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple, TypeVar

import numpy as np
import torch

from node.learning.data.collation import to_device
from node.learning.data.datasets import Examples, Indices
from node.learning.data.features import BLOCK_ROWS, Features, LazyFeatures, Matrix
from node.learning.data.loading import describe_examples, in_order, rows_not_finite, split_batch
from node.learning.data.table import Floats
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

_PROGRESS_INTERVAL_S = 5.0

T = TypeVar("T")


class Batch(NamedTuple):
    """Without a label, `inputs` is the program's whole batch and `targets` is None."""

    inputs: Any
    targets: Any
    """int64 class indices for a categorical label, otherwise float32."""
    weights: torch.Tensor | None

    @property
    def for_program(self) -> Any:
        """The batch as a program's functions receive it."""
        return self.inputs if self.targets is None else (self.inputs, self.targets)


class _Reader:
    """Reads batches from a table's features, or lazily from a program's examples."""

    def __init__(
        self,
        recipe: Recipe,
        features: Features,
        labels: Floats | None,
        weights: Floats | None,
        device: torch.device,
    ) -> None:
        self.rows = len(features)
        self._recipe = recipe
        self._features = features
        self._labels = labels
        self._weights = None if weights is None else weights.astype(np.float32)
        self._device = device

    def describe_not_finite(self, indices: Indices, inputs: Any) -> str | None:
        """Name the batch's examples whose inputs are NaN or infinite, if there are any."""
        invalid = indices[rows_not_finite(inputs, len(indices))]
        if not isinstance(self._features, Examples) or not len(invalid):
            return None
        return f"{describe_examples(self._features.indices[invalid])} NaN or infinite inputs"

    def _read(self, batches: Sequence[Indices], *, training: bool) -> Iterator[tuple[Indices, Batch]]:
        for indices, inputs, targets in self._read_unscaled(batches, training=training):
            weights = None if self._weights is None else torch.from_numpy(self._weights[indices]).to(self._device)
            yield indices, Batch(inputs, None if targets is None else self._scale(targets).to(self._device), weights)

    def _read_unscaled(self, batches: Sequence[Indices], *, training: bool) -> Iterator[tuple[Indices, Any, Any]]:
        if isinstance(self._features, Examples):
            for indices, batch in zip(batches, self._features.read(batches, training=training), strict=True):
                inputs, targets = split_batch(self._recipe, batch)
                yield indices, to_device(inputs, self._device), targets
            return
        assert self._labels is not None, "a table has a label"
        for indices, inputs in zip(batches, _table_inputs(self._features, batches), strict=True):
            yield indices, torch.from_numpy(inputs).to(self._device), torch.from_numpy(self._labels[indices])

    def _scale(self, targets: torch.Tensor) -> torch.Tensor:
        if isinstance(self._features, Examples) and (scaling := self._features.scaling) is not None:
            targets = ((targets.double() - scaling.mean) / scaling.scale).clamp(scaling.low, scaling.high)
        # A float tensor per example may hold class probabilities.
        is_index = self._recipe.classes and (targets.ndim == 1 or not targets.is_floating_point())
        return targets.long() if is_index else targets.float()


class Batches(_Reader):
    """The training batches of one round."""

    def __init__(
        self,
        recipe: Recipe,
        features: Features,
        labels: Floats | None,
        weights: Floats | None,
        seed: str,
        device: torch.device,
        progress: Callable[[str], None],
        *,
        rows_min: int = CATEGORY_ROWS_MIN,
    ) -> None:
        """A batch has at least `rows_min` rows."""
        super().__init__(recipe, features, labels, weights, device)
        self._training = recipe.training
        self.rows_min = rows_min
        self._orders = batches_of(seed, self.rows, recipe.training.batch_rows, rows_min)
        self._progress = progress

    def epoch(self, number: int) -> Iterator[tuple[Indices, Batch]]:
        """Yield one shuffled epoch, with the row indices of each batch."""
        return self.read(number, self.shuffle())

    def shuffle(self) -> list[Indices]:
        """Return the row indices of each batch of the next epoch."""
        return next(self._orders)

    def read(self, number: int, batches: Sequence[Indices]) -> Iterator[tuple[Indices, Batch]]:
        """Yield these batches as epoch `number`."""
        return self._with_progress(number, self._read(batches, training=True))

    def chunks(self, number: int, rows_max: int) -> Iterator[torch.Tensor]:
        """Yield the row indices of a private job's epoch: every row exactly once, in chunks of up to `rows_max`."""
        return self._with_progress(number, torch.split(torch.arange(self.rows), rows_max))

    def take(self, indices: torch.Tensor) -> Batch:
        """Read these rows for training."""
        ((_, batch),) = self._read([indices.numpy()], training=True)
        return batch

    def _with_progress(self, number: int, batches: Iterable[T]) -> Iterator[T]:
        line, reported_s = f"epoch {number} of {self._training.epochs}", time.monotonic()
        for batch in batches:
            yield batch
            if time.monotonic() - reported_s > _PROGRESS_INTERVAL_S:
                reported_s = time.monotonic()
                self._progress(line)
        self._progress(line)

    def __iter__(self) -> Iterator[Any]:
        """Yield the batches of all epochs. A program's `train` iterates over this."""
        for number in range(1, self._training.epochs + 1):
            for _, batch in self.epoch(number):
                yield batch.for_program

    def __len__(self) -> int:
        """Number of steps across all epochs, for learning rate schedulers."""
        return self._training.epochs * len(next(batches_of("", self.rows, self._training.batch_rows, self.rows_min)))


class ValidationBatches(_Reader):
    """Held-out rows in order. A program's `evaluate` can iterate over this any number of times."""

    def __init__(
        self,
        recipe: Recipe,
        features: Features,
        labels: Floats | None,
        device: torch.device,
        batch_rows: int,
    ) -> None:
        super().__init__(recipe, features, labels, None, device)
        self._batches = in_order(self.rows, batch_rows)

    def with_indices(self) -> Iterator[tuple[Indices, Batch]]:
        """Yield each batch with its row indices."""
        return self._read(self._batches, training=False)

    def unscaled(self) -> Iterator[tuple[Indices, Any, Any]]:
        """Yield (row indices, inputs, targets), where the targets from `load_data` are as it returned them."""
        return self._read_unscaled(self._batches, training=False)

    def __iter__(self) -> Iterator[Any]:
        return (batch.for_program for _, batch in self.with_indices())

    def __len__(self) -> int:
        return len(self._batches)


def _table_inputs(features: Matrix | LazyFeatures, batches: Sequence[Indices]) -> Iterator[Matrix]:
    """Yield each batch's inputs. Lazy features are encoded for many batches at once, which is much faster."""
    if not isinstance(features, LazyFeatures) or not batches:
        yield from (features[indices] for indices in batches)
        return
    step = max(1, BLOCK_ROWS // len(batches[0]))
    for start in range(0, len(batches), step):
        group = batches[start : start + step]
        yield from np.split(features[np.concatenate(group)], np.cumsum([len(indices) for indices in group[:-1]]))


def inputs_in_order(
    recipe: Recipe, features: Features, device: torch.device, batch_rows: int
) -> Iterator[tuple[int, Any]]:
    """Yield (row count, inputs) for prediction, where a labelled job's examples need no targets."""
    batches = in_order(len(features), batch_rows)
    if not isinstance(features, Examples):
        yield from ((len(indices), torch.from_numpy(features[indices]).to(device)) for indices in batches)
        return
    for indices, batch in zip(batches, features.read(batches, training=False), strict=True):
        has_targets = recipe.label is not None and isinstance(batch, tuple | list)
        yield len(indices), to_device(batch[0] if has_targets else batch, device)


def batches_of(
    seed: str, rows: int, batch_rows: int | None, rows_min: int = CATEGORY_ROWS_MIN
) -> Iterator[list[Indices]]:
    """Yield each epoch's batches of row indices.

    Batches have at least `rows_min` rows, and a smaller remainder joins the previous batch. Without the default
    minimum, a strong weight decay could erase all but the last step, and the update would reveal a single row.
    """
    if batch_rows is None or batch_rows >= rows:
        yield from itertools.repeat([np.arange(rows)])
        return
    rng = np.random.default_rng(int.from_bytes(hashlib.sha256(seed.encode()).digest(), "big"))
    starts = range(0, max(1, rows - rows_min + 1), max(batch_rows, rows_min))
    while True:
        order = rng.permutation(rows)
        yield [order[start:stop] for start, stop in itertools.pairwise([*starts, rows])]
