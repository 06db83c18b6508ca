"""A lazy view of the examples that a program's `load_data` returns. They are read one batch at a time."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Self

import numpy as np
import torch
from torch.utils.data import ChainDataset, ConcatDataset, Dataset, RandomSampler, Subset, WeightedRandomSampler

from node.learning.data.arrays import Indices
from node.learning.data.collation import collate, collate_stacked, numeric_array, tensors_in
from node.learning.data.dataloader import IndexedLoader, Lookup, TrainingLoader
from node.learning.data.sampling import Batching, Sampling
from node.learning.data.selection import Selection
from node.learning.data.streams import Stream
from node.learning.data.target_scaling import TargetScaling
from node.learning.program.errors import ProgramError
from node.learning.program.loader import wrap_program_errors


class Pairs(Dataset[tuple[Any, Any]]):
    """Inputs and targets that are in memory. Each is an array, a list, or a dict or tuple of arrays."""

    def __init__(self, inputs: Any, targets: Any) -> None:
        self._parts = (_indexable(inputs), _indexable(targets))
        self._count, target_count = (_count(part) for part in self._parts)
        if self._count != target_count:
            raise ProgramError(f"load_data returned {self._count} inputs and {target_count} targets.")

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, index: int) -> tuple[Any, Any]:
        return _select(self._parts[0], index), _select(self._parts[1], index)

    def slice(self, indices: Indices) -> tuple[torch.Tensor, ...] | None:
        """A whole batch by indexing, which is much faster than collating it. None unless both parts are arrays."""
        if not all(isinstance(part, np.ndarray | torch.Tensor) for part in self._parts):
            return None
        return tuple(torch.as_tensor(part[indices]) for part in self._parts)


@dataclass(frozen=True, slots=True, eq=False)
class Examples(Selection):
    """A selection whose examples Lepton reads, from a map-style `Dataset` or a `Stream`."""

    collate: Callable[[Any], Any] | None = None
    """The program's own collate function, which may reorder and drop examples."""
    loader_options: Mapping[str, Any] = field(default_factory=dict)
    """Options for worker processes, if `load_data` returned a `DataLoader` that has them."""
    digest: bytes = b""
    """A hash of the contents, which other members cannot predict."""
    scaling: TargetScaling | None = None
    lookup: Lookup = "each"
    loader: TrainingLoader | None = None
    """None if Lepton shuffles the examples for training."""
    dropped: Indices = field(default_factory=lambda: np.zeros(0, np.int64))
    """The examples of `dataset` that `collate` drops. They belong to no view."""
    has_column_targets: bool = False
    """Whether the program's functions get targets of shape (rows, 1), as the data set has them."""
    is_mixed: bool = False
    """Whether `collate` alters the examples of a batch. Outside of training, it then gets one at a time."""

    def followed_by(self, others: Sequence[Self]) -> Selection:
        """See `concatenate`."""
        return concatenate([self, *others])

    @property
    def is_stream(self) -> bool:
        return isinstance(self.dataset, Stream)

    @property
    def has_own_collate(self) -> bool:
        return self.collate not in (None, collate_stacked)

    @property
    def combine(self) -> Callable[[Any], Any]:
        """Turns examples into a batch, or into None if the program drops them all. It raises `ProgramError`."""
        return combiner(self.collate, is_one_item=self.lookup == "item" and self.is_stream)

    def positions(self) -> Indices:
        """The position in this view of each example of `dataset`, or -1."""
        positions = np.full(len(self.dataset), -1, np.int64)
        positions[self.indices] = np.arange(len(self))
        return positions

    def in_order(self, batch_rows: int) -> Iterator[tuple[Indices, Any]]:
        """Read every example once, not for training, and yield (positions, batch). Raises `ProgramError`."""
        batching = self._batching(batch_rows)
        if not isinstance(self.dataset, Stream):
            batches = consecutive(len(self), batching.rows or batch_rows)
            yield from zip(batches, self.read(batches, training=False), strict=True)
            return
        positions = self.positions()
        with wrap_program_errors("the data set"):
            set_training(self.dataset, False)
            for indices, batch in self.dataset.loader(positions >= 0, batching, self.combine, self.loader_options):
                yield positions[indices], batch

    def count_in_order(self, batch_rows: int) -> int:
        """The number of batches from `in_order`."""
        batching = self._batching(batch_rows)
        if isinstance(self.dataset, Stream):
            return self.dataset.count(self.positions() >= 0, batching)
        return batching.count(len(self))

    def read(self, batches: Sequence[Indices], *, training: bool) -> Iterator[Any]:
        """Read and collate each batch of positions in a map-style data set. Raises `ProgramError`."""
        # A file that the data set opened in this process would be shared by all later workers.
        if self.loader_options and (len(batches) > 1 or self.loader is not None):
            loader = self.indexed_loader(self.loader_options)
            with wrap_program_errors("the data set"):
                set_training(self.dataset, training)
                for _, batch in loader.read(lambda: (self.indices[one].tolist() for one in batches)):
                    yield batch
        else:
            for batch in batches:
                yield self._fetch(self.indices[batch], training)

    def indexed_loader(self, options: Mapping[str, Any]) -> IndexedLoader:
        """A new loader for a map-style data set."""
        return IndexedLoader(self.dataset, self.combine, self.lookup, options)

    def _batching(self, batch_rows: int) -> Batching:
        # A batch sampler may exist because only some examples fit into one batch.
        is_single = self.lookup == "item" or (self.loader is not None and self.loader.sampling.yields_batches)
        return Batching(1 if is_single or self.is_mixed else batch_rows)

    def _fetch(self, indices: Indices, training: bool) -> Any:
        is_sliceable = isinstance(self.dataset, Pairs) and self.collate is None
        if is_sliceable and (batch := self.dataset.slice(indices)) is not None:
            return batch
        with wrap_program_errors("the data set"):
            set_training(self.dataset, training)
            if self.lookup != "each":
                examples = self.dataset[indices.tolist() if self.lookup == "list" else indices.item()]
            elif fetch_all := getattr(self.dataset, "__getitems__", None):
                examples = fetch_all(indices.tolist())
            else:
                examples = [self.dataset[index] for index in indices.tolist()]
        return self.combine(examples)


def consecutive(rows: int, batch_rows: int) -> list[Indices]:
    """Batches of consecutive positions."""
    return [np.arange(start, min(rows, start + batch_rows)) for start in range(0, rows, batch_rows)]


def combiner(own: Callable[[Any], Any] | None, *, is_one_item: bool) -> Callable[[Any], Any]:
    """The function that makes a batch. With `is_one_item`, it gets a list of one item, which is a whole batch."""
    return _collate_by_default if own is None else partial(_collate_with, own, is_one_item)


def _collate_by_default(examples: Any) -> Any:
    try:
        return collate(examples)
    except (KeyError, TypeError, ValueError, RuntimeError) as error:
        raise ProgramError(
            f"Cannot combine the examples into a batch ({type(error).__name__}: {error}). Give all examples the "
            "same fields, or define collate(examples)."
        ) from error


def _collate_with(own: Callable[[Any], Any], is_one_item: bool, examples: Any) -> Any:
    try:
        with wrap_program_errors("collate"):
            batch = own(examples[0] if is_one_item else examples)
    except ProgramError:
        # A function that filters out unreadable examples seldom expects that none remain.
        if isinstance(examples, list) and all(map(_is_missing, examples)):
            return None
        raise
    lengths = {value.size(0) if value.ndim else 1 for value in tensors_in(batch)}
    return None if lengths == {0} or (isinstance(batch, Mapping | tuple | list) and not batch) else batch


def _is_missing(example: Any) -> bool:
    parts = example.values() if isinstance(example, Mapping) else example if isinstance(example, tuple | list) else ()
    return example is None or any(part is None for part in parts)


def concatenate(parts: Sequence[Examples]) -> Examples:
    """Join the examples of several calls of one program's `load_data`. Raises `ProgramError`.

    Samplers cannot be joined, so the result is shuffled, or drawn by weight if every part is.
    """
    first = parts[0]
    if first.lookup == "list":
        raise ProgramError("Cannot join several files that are read by lists. Pass the BatchSampler as batch_sampler.")
    dataset: Any = ConcatDataset([Subset(_indexable_dataset(part), part.indices.tolist()) for part in parts])
    loader = first.loader and TrainingLoader(_joined_sampling(parts, first.loader.sampling), first.loader.options)
    return replace(
        first,
        dataset=dataset,
        indices=np.arange(len(dataset)),
        groups=None,
        digest=b"".join(part.digest for part in parts),
        loader=loader,
        dropped=first.dropped[:0],
    )


def _indexable_dataset(examples: Examples) -> Any:
    if not isinstance(stream := examples.dataset, Stream):
        return examples.dataset
    unchanged = replace(examples, indices=np.arange(len(stream)), collate=list, lookup="each")
    by_index = {int(index): batch and batch[0] for (index,), batch in unchanged.in_order(1)}
    return [by_index.get(index) for index in stream.originals.tolist()]


def _joined_sampling(parts: Sequence[Examples], first: Sampling) -> Sampling:
    samplers: list[Any] = [part.loader and part.loader.sampling.sampler for part in parts]
    count = sum(map(len, parts))
    sampler: Any = RandomSampler(range(count))
    if all(type(one) is WeightedRandomSampler and one.replacement for one in samplers):
        weights = [one.weights[part.indices] for one, part in zip(samplers, parts, strict=True)]
        sampler = WeightedRandomSampler(torch.cat([part * len(part) / part.sum() for part in weights]).tolist(), count)
    return Sampling(sampler, first.drop_last, first.batch_rows)


def set_training(dataset: Any, training: bool) -> None:
    """Set the `training` attribute of the data sets that have one, so that they can switch augmentation off."""
    if isinstance(getattr(dataset, "training", None), bool):
        dataset.training = training
    if isinstance(dataset, ConcatDataset | ChainDataset):
        for part in dataset.datasets:
            set_training(part, training)
    elif isinstance(dataset, Subset | Stream):
        set_training(dataset.dataset, training)


def _is_fields(part: Any) -> bool:
    return isinstance(part, Mapping) or (isinstance(part, tuple) and bool(part) and hasattr(part[0], "__len__"))


def _indexable(part: Any) -> Any:
    if isinstance(part, torch.Tensor):
        return part.detach()
    if isinstance(part, Mapping):
        return {key: _indexable(value) for key, value in part.items()}
    if _is_fields(part):
        return tuple(_indexable(value) for value in part)
    has_fields = isinstance(part, list) and bool(part) and _is_fields(part[0])
    array = None if has_fields else numeric_array(part)
    return list(part) if array is None else array


def _count(part: Any) -> int:
    if not isinstance(part, dict | tuple):
        return len(part)
    counts = {_count(value) for value in (part.values() if isinstance(part, dict) else part)}
    if len(counts) != 1:
        raise ProgramError(f"load_data returned fields of different lengths: {sorted(counts)}.")
    return counts.pop()


def _select(part: Any, index: int) -> Any:
    if isinstance(part, dict):
        return {key: _select(value, index) for key, value in part.items()}
    return tuple(_select(value, index) for value in part) if isinstance(part, tuple) else part[index]
