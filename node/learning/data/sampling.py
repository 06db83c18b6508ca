"""Draws training batches with the sampler of a program's `DataLoader`, from the training examples alone.

If every example may be drawn, the batches are exactly those of the `DataLoader`. Otherwise torch's own samplers are
rebuilt as for a `Subset`, and other samplers have the excluded examples removed from what they draw.
"""

import itertools
import operator
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import torch
from torch.utils.data import (
    BatchSampler,
    DataLoader,
    RandomSampler,
    SequentialSampler,
    SubsetRandomSampler,
    WeightedRandomSampler,
)

from node.learning.program.errors import ProgramError

DRAWS_PER_EXAMPLE_MAX: Final = 1000
"""A sampler without a length counts as endless once an epoch has this many draws for each example."""

Mask = np.ndarray[Any, np.dtype[np.bool_]]


@dataclass(frozen=True, slots=True)
class Batching:
    """How consecutive examples are divided into batches."""

    rows: int | None
    """The batch size, or None for a single batch."""
    drop_last: bool = False
    avoids_single: bool = False
    """Whether a last batch of one example joins the previous one, because BatchNorm may fail on it."""

    def group[T](self, examples: Iterable[T]) -> Iterator[list[T]]:
        """Yield the batches."""
        source = iter(examples)
        batch = list(itertools.islice(source, self.rows))
        while batch and not (self.drop_last and len(batch) < (self.rows or 0)):
            ahead = list(itertools.islice(source, 2)) if self._joins_single else []
            if len(ahead) == 1:
                yield batch + ahead
                return
            yield batch
            batch = ahead + list(itertools.islice(source, self.rows and self.rows - len(ahead)))

    def count(self, examples: int) -> int:
        """The number of batches that `group` yields for this many examples."""
        if self.rows is None:
            return min(1, examples)
        full, rest = divmod(examples, self.rows)
        is_joined = self._joins_single and rest == 1 and full > 0
        return full + (rest > 0 and not self.drop_last and not is_joined)

    @property
    def _joins_single(self) -> bool:
        return self.avoids_single and not self.drop_last and (self.rows or 0) > 1


@dataclass(frozen=True, slots=True, eq=False)
class Sampling:
    """A `DataLoader`'s choice of examples. Indices refer to its data set."""

    sampler: Any
    """Yields indices, or lists of them if `yields_batches`."""
    drop_last: bool = False
    batch_rows: int | None = None
    """The batch size, if it is the program's rather than the job's."""
    yields_batches: bool = False

    @classmethod
    def of(cls, loader: DataLoader[Any]) -> Sampling:
        """The sampling of a loader with a map-style data set."""
        if loader.batch_size is not None:
            return cls(loader.sampler, loader.drop_last)
        batches: Any = loader.sampler if loader.batch_sampler is None else loader.batch_sampler
        if type(batches) is BatchSampler:
            return cls(batches.sampler, batches.drop_last, batches.batch_size)
        if loader.batch_sampler is None and not isinstance(batches, BatchSampler):
            return cls(batches, batch_rows=1)
        return cls(batches, yields_batches=True)

    def subset(self, count: int) -> list[int] | None:
        """The examples that the sampler lists, if it has a fixed list."""
        listed = self.sampler.indices if isinstance(self.sampler, SubsetRandomSampler) else self.sampler
        if not isinstance(listed, list | tuple | range | np.ndarray | torch.Tensor):
            return None
        return [_index(value, count) for value in (itertools.chain(*listed) if self.yields_batches else listed)]

    @property
    def is_standard(self) -> bool:
        """Whether this is one of torch's unweighted samplers, in batches of the job's size."""
        return self.batch_rows is None and type(self.sampler) in (RandomSampler, SequentialSampler, SubsetRandomSampler)

    def is_one_pass(self, count: int) -> bool:
        """Whether this is a standard sampler that draws each of its examples once."""
        sampler = self.sampler
        return self.is_standard and (
            type(sampler) is not RandomSampler or (not sampler.replacement and len(sampler) == count)
        )

    def set_epoch(self, epoch: int) -> None:
        """Call `set_epoch` on the samplers that have it, as a training loop does for a `DistributedSampler`."""
        for sampler in (self.sampler, getattr(self.sampler, "sampler", None)):
            if callable(set_epoch := getattr(sampler, "set_epoch", None)):
                set_epoch(epoch)
                return

    def draw(self, allowed: Mask, batching: Batching) -> Iterator[list[int]]:
        """Return one epoch's batches of the `allowed` examples. Raises `ProgramError`."""
        if not self.yields_batches:
            return batching.group(self._draw_examples(allowed))
        return _allowed_batches(self._bounded(self.sampler, len(allowed)), allowed, batching.avoids_single)

    def count(self, allowed: Mask, batching: Batching) -> int | None:
        """The number of batches in an epoch, or None if only drawing them can tell."""
        if allowed.all() and (length := length_of(self.sampler)) is not None:
            return length if self.yields_batches else batching.count(length)
        rebuilt = _rebuilt(self.sampler, allowed)
        return None if rebuilt is None else batching.count(len(rebuilt[0]))

    def _draw_examples(self, allowed: Mask) -> Iterator[int]:
        if not allowed.all() and (rebuilt := _rebuilt(self.sampler, allowed)) is not None:
            sampler, indices = rebuilt
            yield from (int(indices[position]) for position in sampler)
            return
        drawn = (_index(value, len(allowed)) for value in self._bounded(self.sampler, len(allowed)))
        yield from (index for index in drawn if allowed[index])

    @staticmethod
    def _bounded(sampler: Any, count: int) -> Iterator[Any]:
        limit = max(DRAWS_PER_EXAMPLE_MAX * count, length_of(sampler) or 0)
        return _at_most(iter(sampler), limit)


def length_of(iterable: Any) -> int | None:
    """The length of a sampler or stream, if it has one. A wrapper has `__len__` even if what it wraps does not."""
    try:
        return len(iterable)
    except TypeError, NotImplementedError:
        return None


def _at_most[T](draws: Iterator[T], limit: int) -> Iterator[T]:
    yield from itertools.islice(draws, limit)
    for _ in draws:
        raise ProgramError(f"The DataLoader's sampler has not ended after {limit} draws. End it after one epoch.")


def _allowed_batches(batches: Iterator[Any], allowed: Mask, avoids_single: bool) -> Iterator[list[int]]:
    for batch in batches:
        drawn = [_index(value, len(allowed)) for value in batch]
        kept = [index for index in drawn if allowed[index]]
        if kept and not (avoids_single and len(kept) == 1 < len(drawn)):
            yield kept


def _rebuilt(sampler: Any, allowed: Mask) -> tuple[Any, Any] | None:
    """One of torch's samplers for the allowed examples, and the index that each of its draws stands for."""
    kind, indices = type(sampler), np.flatnonzero(allowed)
    if kind is SubsetRandomSampler:
        listed = [int(index) for index in sampler.indices if allowed[int(index)]]
        return SubsetRandomSampler(range(len(listed)), sampler.generator), listed
    if kind not in (RandomSampler, WeightedRandomSampler):
        return None
    if len(sampler.data_source if kind is RandomSampler else sampler.weights) != len(allowed):
        return None
    # As many draws as examples means one epoch's worth, whatever their number.
    draws = len(indices) if sampler.num_samples == len(allowed) else sampler.num_samples
    if kind is RandomSampler:
        return RandomSampler(range(len(indices)), sampler.replacement, draws, sampler.generator), indices
    weights = sampler.weights[indices]
    draws = draws if sampler.replacement else min(draws, int(weights.count_nonzero()))
    return WeightedRandomSampler(weights, draws, sampler.replacement, sampler.generator), indices


def _index(value: Any, count: int) -> int:
    try:
        index = operator.index(value)
    except TypeError:
        raise ProgramError(
            f"The DataLoader's sampler must yield integer indices, got {type(value).__name__}. Pass a sampler of "
            "lists as batch_sampler."
        ) from None
    if not -count <= index < count:
        raise ProgramError(f"The DataLoader's sampler drew index {index}, but the data set has {count} examples.")
    return index % count
