"""Divides a member's rows into batches: shuffled for training, and in order for validation and prediction."""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch

from node.learning.data.arrays import Floats, Indices
from node.learning.data.collation import tensors_in, to_device
from node.learning.data.datasets import Examples, consecutive
from node.learning.data.epochs import OwnEpochs
from node.learning.data.features import BLOCK_ROWS, Features, LazyFeatures, Matrix
from node.learning.data.sampling import Batching
from node.learning.data.scan import describe_examples, rows_not_finite, split_batch
from node.learning.data.step_limit import StepLimit
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

_PROGRESS_INTERVAL_S = 5.0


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
        self._class_weights = None
        if isinstance(features, Examples) and weights is not None and labels is not None and recipe.privacy is None:
            # Such weights depend only on the class. Looking them up by target is right however a batch is ordered.
            self._class_weights = torch.ones(len(recipe.classes))
            classes, firsts = np.unique(labels.astype(np.int64), return_index=True)
            self._class_weights[torch.from_numpy(classes)] = torch.from_numpy(weights[firsts]).float()

    def describe_not_finite(self, indices: Indices, inputs: Any) -> str | None:
        """Name the batch's examples whose inputs are NaN or infinite, if there are any."""
        invalid = indices[rows_not_finite(inputs, len(indices))]
        if not isinstance(self._features, Examples) or not len(invalid):
            return None
        return f"{describe_examples(self._features.indices[invalid])} NaN or infinite inputs"

    def _read(self, batches: Sequence[Indices], *, training: bool) -> Iterator[tuple[Indices, Batch]]:
        return self._finish(self._read_unscaled(batches, training=training))

    def _finish(self, batches: Iterable[tuple[Indices, Any, Any]]) -> Iterator[tuple[Indices, Batch]]:
        for indices, inputs, targets in batches:
            scaled = None if targets is None else self._scale(targets).to(self._device)
            if scaled is not None and isinstance(self._features, Examples) and self._features.has_column_targets:
                scaled = scaled[:, None]
            yield indices, Batch(inputs, scaled, self._weights_of(indices, targets))

    def _weights_of(self, indices: Indices, targets: Any) -> torch.Tensor | None:
        if self._class_weights is not None:
            return self._class_weights[targets.cpu().long()].to(self._device)
        return None if self._weights is None else torch.from_numpy(self._weights[indices]).to(self._device)

    def _read_unscaled(self, batches: Sequence[Indices], *, training: bool) -> Iterator[tuple[Indices, Any, Any]]:
        if isinstance(self._features, Examples):
            yield from self._split(zip(batches, self._features.read(batches, training=training), strict=True))
            return
        assert self._labels is not None, "a table has a label"
        for indices, inputs in zip(batches, _table_inputs(self._features, batches), strict=True):
            yield indices, torch.from_numpy(inputs).to(self._device), torch.from_numpy(self._labels[indices])

    def _split(self, batches: Iterable[tuple[Indices, Any]]) -> Iterator[tuple[Indices, Any, Any]]:
        for indices, batch in batches:
            if batch is not None:
                inputs, targets = split_batch(self._recipe, batch)
                yield indices, to_device(inputs, self._device), targets

    def _scale(self, targets: torch.Tensor) -> torch.Tensor:
        if isinstance(self._features, Examples) and (scaling := self._features.scaling) is not None:
            targets = ((targets.cpu().double() - scaling.mean) / scaling.scale).clamp(scaling.low, scaling.high)
        # A float tensor per example may hold class probabilities.
        is_index = self._recipe.classes and (targets.ndim == 1 or not targets.is_floating_point())
        return targets.long() if is_index else targets.float()


class Batches(_Reader):
    """The training batches of one round. With `steps_per_round`, they are numbered as a single epoch."""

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
        has_batch_norm: bool = False,
        training_round: int = 1,
        limit: StepLimit | None = None,
    ) -> None:
        """A batch has at least `rows_min` rows, unless it comes from a program's own `DataLoader` or stream."""
        super().__init__(recipe, features, labels, weights, device)
        self._training = recipe.training
        self.rows_min = rows_min
        self.limit = limit
        self.epochs, self._steps = recipe.training.epochs or 1, None
        self._orders = batches_of(seed, self.rows, recipe.training.batch_rows, rows_min)
        if (steps := recipe.training.steps_per_round) is not None:
            first = (training_round - 1) * steps
            if recipe.start is not None:
                first += recipe.start.steps_before(steps)
            self._steps = range(first, first + steps)
            self._orders = map(
                partial(_batches_in, seed, self.rows, self._training.batch_rows, rows_min),
                itertools.repeat(self._steps),
            )
        self._progress = progress
        self.has_own_collate = isinstance(features, Examples) and features.has_own_collate
        self.has_own_order = isinstance(features, Examples) and features.loader is not None
        self._own = None
        if isinstance(features, Examples) and features.loader is not None:
            rows = self._training.batch_rows and max(self._training.batch_rows, rows_min)
            batching = Batching(rows, avoids_single=has_batch_norm)
            rounds_before = training_round - 1
            if recipe.start is not None:
                rounds_before += recipe.start.rounds_before + recipe.start.data_offset
            self._own = OwnEpochs(features, batching, rounds_before * (self._training.epochs or 0))

    def epoch(self, number: int) -> Iterator[tuple[Indices, Batch]]:
        """Yield one epoch, with the row indices of each batch. A program's `collate` may have reordered its rows."""
        if self._own is None:
            return self.read(number, self.draw(number))
        own = self._own.read(number) if self._steps is None else self._own.read_steps(self._steps)
        return self._with_progress(number, self._finish(self._split(own)))

    def draw(self, number: int) -> list[Indices]:
        """Return the row indices of each batch of the next epoch, which is epoch `number`. Raises `ProgramError`."""
        if self._own is None:
            return next(self._orders)
        return self._own.draw(number) if self._steps is None else self._own.draw_steps(self._steps)

    def read(self, number: int, batches: Sequence[Indices]) -> Iterator[tuple[Indices, Batch]]:
        """Yield these batches as epoch `number`."""
        if self._own is None:
            return self._with_progress(number, self._read(batches, training=True))
        return self._with_progress(number, self._finish(self._split(self._own.read_batches(batches))))

    def sample(self) -> Batch:
        """Read one batch, without advancing a program's sampler or persistent workers."""
        if self._own is None or not isinstance(self._features, Examples):
            return next(self.epoch(self.epochs))[1]
        return next(self._finish(self._split(self._features.in_order(self._training.batch_rows or self.rows))))[1]

    def chunks(self, number: int, rows_max: int, order: torch.Tensor | None = None) -> Iterator[torch.Tensor]:
        """Yield the row indices of a private job's epoch: every row exactly once, in chunks of up to `rows_max`."""
        return self._with_progress(number, torch.split(torch.arange(self.rows) if order is None else order, rows_max))

    def take(self, indices: torch.Tensor) -> Batch:
        """Read these rows for training."""
        ((_, batch),) = self._read([indices.numpy()], training=True)
        return batch

    def _with_progress[T](self, number: int, batches: Iterable[T]) -> Iterator[T]:
        line, reported_s = f"epoch {number} of {self.epochs}", time.monotonic()
        for batch in batches:
            yield batch
            if time.monotonic() - reported_s > _PROGRESS_INTERVAL_S:
                reported_s = time.monotonic()
                self._progress(line)
        self._progress(line)

    def __iter__(self) -> Iterator[Any]:
        """Yield the batches of all epochs, up to the time limit. A program's `train` iterates over this."""
        return self._all() if self.limit is None else self.limit.batches(self._all())

    def _all(self) -> Iterator[Any]:
        for number in range(1, self.epochs + 1):
            for _, batch in self.epoch(number):
                yield batch.for_program

    def __len__(self) -> int:
        """Number of steps across all epochs, for learning rate schedulers."""
        if self._steps is not None:
            return len(self._steps)
        if self._own is not None:
            return self._own.count(self.epochs)
        return self.epochs * len(next(batches_of("", self.rows, self._training.batch_rows, self.rows_min)))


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
        self._batch_rows = batch_rows

    def with_indices(self) -> Iterator[tuple[Indices, Batch]]:
        """Yield each batch with its row indices. A program's `collate` may have reordered its rows."""
        return self._finish(self.unscaled())

    def unscaled(self) -> Iterator[tuple[Indices, Any, Any]]:
        """Yield (row indices, inputs, targets), where the targets from `load_data` are as it returned them."""
        if isinstance(self._features, Examples):
            return self._split(self._features.in_order(self._batch_rows))
        return self._read_unscaled(consecutive(self.rows, self._batch_rows), training=False)

    def __iter__(self) -> Iterator[Any]:
        return (batch.for_program for _, batch in self.with_indices())

    def __len__(self) -> int:
        if isinstance(self._features, Examples):
            return self._features.count_in_order(self._batch_rows)
        return Batching(self._batch_rows).count(self.rows)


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
    """Yield (row count, inputs) for prediction, where a labelled job's examples need no targets.

    The inputs are None if the program's `collate` drops the whole batch.
    """
    if not isinstance(features, Examples):
        batches = consecutive(len(features), batch_rows)
        yield from ((len(indices), torch.from_numpy(features[indices]).to(device)) for indices in batches)
        return
    for indices, batch in features.in_order(batch_rows):
        has_targets = recipe.label is not None and isinstance(batch, tuple | list)
        inputs = batch[0] if has_targets else batch
        # An item that is a whole batch has its own number of rows.
        sizes = (len(value) for value in tensors_in(inputs) if value.ndim and features.lookup == "item")
        yield next(sizes, len(indices)), to_device(inputs, device)


def inputs_by_row(
    recipe: Recipe, features: Features, device: torch.device, batch_rows: int
) -> Iterator[tuple[int, Any]]:
    """Like `inputs_in_order`, but the rows are certain to be in order: a program's `collate` gets one at a time."""
    is_single = isinstance(features, Examples) and features.has_own_collate
    return inputs_in_order(recipe, features, device, 1 if is_single else batch_rows)


def _batches_in(seed: str, rows: int, batch_rows: int | None, rows_min: int, steps: range) -> list[Indices]:
    """The batches of these steps in an endless sequence of epochs. Each epoch has its own seed, so none is replayed."""
    length = len(next(batches_of("", rows, batch_rows, rows_min)))
    epochs = range(steps.start // length, (steps.stop - 1) // length + 1)
    if length == 1:
        return [np.arange(rows)] * len(steps)
    batches = [batch for epoch in epochs for batch in next(batches_of(f"{seed} {epoch}", rows, batch_rows, rows_min))]
    return batches[steps.start % length :][: len(steps)]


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
