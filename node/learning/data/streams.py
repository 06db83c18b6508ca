"""Streams an `IterableDataset`, and recognizes its examples in every pass so that a split holds.

Only a few numbers per example are kept. If every pass yields the same examples, in any order, they are recognized by a
hash of their contents. If augmentation changes them, they are recognized by their position in their worker's shard,
and each pass checks that the targets are still in the same order.
"""

import math
import pickle
from array import array
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal

import numpy as np
import torch
from blake3 import blake3
from torch.utils.data import DataLoader, IterableDataset, get_worker_info

from node.base.messages import Message
from node.learning.data.collation import tensors_in
from node.learning.data.sampling import Batching, Mask, length_of
from node.learning.program.errors import ProgramError
from node.learning.program.modules import bytes_of

EXAMPLES_MAX: Final = 2_000_000
"""A stream without a length counts as endless after this many examples."""
SHUFFLED_STREAM: Final = Message.of(
    "The IterableDataset shuffles itself even outside of training, so its examples cannot be matched with rows. Give "
    "it the attribute `training = True`, and shuffle only while that is true."
)
_RECORDS_PER_MESSAGE: Final = 256
_CORRELATION_MIN: Final = 0.6
_CHANGED: Final = (
    "The IterableDataset now yields other examples, or another order, than when it was loaded, so its validation "
    "examples cannot be kept out of training. Use a Dataset with __len__ and __getitem__."
)

Combine = Callable[[list[Any]], Any]
Identity = Literal["content", "position", "unknown"]


@dataclass(frozen=True, slots=True)
class Survey:
    """What one pass yielded. The arrays hold the first worker's examples, then the second's, and so on."""

    counts: tuple[int, ...]
    """The number of examples from each worker."""
    contents: np.ndarray[Any, np.dtype[np.uint64]]
    """A hash of each example."""
    labels: np.ndarray[Any, np.dtype[np.float64]]
    """NaN unless the target is one number."""
    magnitudes: np.ndarray[Any, np.dtype[np.float64]]
    """The sum of each example's absolute values, which augmentation changes little."""

    def identity_in(self, other: Survey) -> Identity:
        """How this pass's examples can be recognized in another."""
        if np.isin(other.contents, self.contents).all():
            return "content"
        return "position" if self.has_order_of(other) else "unknown"

    def has_order_of(self, other: Survey) -> bool:
        """Whether there is evidence that both passes have the same example at each position."""
        if np.array_equal(self.contents, other.contents):
            return True
        if not self.has_targets_of(other) or np.isnan(self.labels).all():
            return False
        classes, members = np.unique(self.labels, return_inverse=True)
        if 2 * len(classes) > len(members):
            return True
        # The stream may shuffle within each class. Differences ignore what neighbouring examples have in common.
        order = np.argsort(members, kind="stable")
        is_within = np.diff(members[order]) == 0
        first, second = (np.diff(one.magnitudes[order])[is_within] for one in (self, other))
        threshold = max(_CORRELATION_MIN, 4 / math.sqrt(len(first)))
        return bool(first @ second > threshold * np.linalg.norm(first) * np.linalg.norm(second))

    def has_targets_of(self, other: Survey) -> bool:
        """Whether both passes have the same targets in the same order."""
        return self.counts == other.counts and np.array_equal(self.labels, other.labels, equal_nan=True)

    def is_shuffled_in(self, other: Survey) -> bool:
        """Whether there is evidence that the other pass has another order."""
        is_permutation = np.array_equal(np.sort(self.contents), np.sort(other.contents))
        return not np.array_equal(self.contents, other.contents) if is_permutation else not self.has_targets_of(other)


def survey(dataset: Any, combine: Combine, options: Mapping[str, Any], *, has_labels: bool) -> Survey:
    """Read the stream once. Raises `ProgramError` if it does not end, and whatever the program raises."""
    workers = max(1, options.get("num_workers", 0))
    # Some streams only estimate their length, and each worker may yield all of it.
    length = length_of(dataset)
    limit = EXAMPLES_MAX if length is None else 2 * workers * length + _RECORDS_PER_MESSAGE
    columns = [(array("Q"), array("d"), array("d")) for _ in range(workers)]
    count = 0
    for worker, records in _loader(dataset, partial(_records, combine, has_labels), options):
        for column, values in zip(columns[worker], zip(*records, strict=True), strict=True):
            column.extend(values)
        if (count := count + len(records)) > limit:
            raise ProgramError(
                f"The IterableDataset has not ended after {limit} examples. End it after one epoch, such as with "
                "itertools.islice. If it is finite, define __len__ to return its number of examples."
            )
    contents, labels, magnitudes = (np.concatenate(parts) for parts in zip(*columns, strict=True))
    return Survey(tuple(len(parts[0]) for parts in columns), contents, labels, magnitudes)


class Stream:
    """An `IterableDataset` whose examples have indices, but can only be read in its own order."""

    def __init__(
        self,
        dataset: Any,
        combine: Combine,
        reference: Survey,
        identity: Identity,
        *,
        has_classes: bool,
        shuffles: bool,
    ) -> None:
        """`reference` was made with `combine`. `shuffles` says that the order varies even outside of training."""
        self._combine = combine
        self.dataset = dataset
        self.shuffles = shuffles
        self.identity = identity
        self.reference = reference
        self._has_classes = has_classes
        self._starts = np.cumsum([0, *reference.counts]).tolist()
        self._hashes, self._firsts, inverse = np.unique(reference.contents, return_index=True, return_inverse=True)
        self.originals = self._firsts[inverse] if identity == "content" else np.arange(len(self))
        """For each example, the index under which it is read: that of the first one with the same contents."""

    def __len__(self) -> int:
        return len(self.reference.contents)

    def loader(
        self, allowed: Mask | None, batching: Batching, combine: Combine, options: Mapping[str, Any]
    ) -> DataLoader[tuple[list[int], Any]]:
        """A loader of (indices, batch) for the allowed examples. As in PyTorch, each worker forms its own batches.

        Without `allowed`, it yields everything, and numbers the examples as they come.
        """
        return _loader(self.dataset, partial(self._batches, allowed, batching, combine), options)

    def count(self, allowed: Mask, batching: Batching) -> int:
        """The number of batches from `loader`, if each worker's share of the allowed examples stays the same."""
        return sum(batching.count(int(shard.sum())) for shard in np.split(allowed[self.originals], self._starts[1:-1]))

    def _batches(
        self, allowed: Mask | None, batching: Batching, combine: Combine, worker: int, examples: Iterator[Any]
    ) -> Iterator[tuple[list[int], Any]]:
        indexed: Iterator[tuple[int, Any]]
        if allowed is None or self.identity == "unknown":
            allowed = np.ones(len(self), np.bool_) if allowed is None else allowed
            indexed = self._unrecognized(worker, examples, allowed)
        elif self.identity == "content":
            indexed = ((self._index_by_content(example), example) for example in examples)
        else:
            indexed = self._by_position(worker, examples)
        for group in batching.group(pair for pair in indexed if allowed[pair[0]]):
            yield [index for index, _ in group], combine([example for _, example in group])

    def _index_by_content(self, example: Any) -> int:
        content = np.uint64(_hash(example))
        at = int(np.searchsorted(self._hashes, content))
        if at == len(self._hashes) or self._hashes[at] != content:
            raise ProgramError(_CHANGED)
        return int(self._firsts[at])

    def _by_position(self, worker: int, examples: Iterator[Any]) -> Iterator[tuple[int, Any]]:
        for index, example in enumerate(examples, self._starts[worker]):
            if index >= self._starts[worker + 1]:
                raise ProgramError(_CHANGED)
            label, expected = _label(self._combine([example])), self.reference.labels[index]
            if label != expected and not (math.isnan(label) and math.isnan(expected)):
                raise ProgramError(_CHANGED)
            yield index, example

    def _unrecognized(self, worker: int, examples: Iterator[Any], allowed: Mask) -> Iterator[tuple[int, Any]]:
        """Number the examples as they come, and leave out the classes that have no allowed example."""
        labels, shard = self.reference.labels, np.arange(self._starts[worker], self._starts[worker + 1])
        if self._has_classes and (excluded := set(labels[~np.isnan(labels)].tolist()) - set(labels[allowed].tolist())):
            examples = (example for example in examples if _label(self._combine([example])) not in excluded)
            shard = shard[~np.isin(labels[shard], list(excluded))]
        for position, example in enumerate(examples):
            yield int(shard[position % len(shard)]) if len(shard) else 0, example


class _Transformed(IterableDataset[Any]):
    """Applies a function of (worker id, examples) to each worker's shard."""

    def __init__(self, dataset: Any, transform: Callable[[int, Iterator[Any]], Iterator[Any]]) -> None:
        self.dataset = dataset
        self._transform = transform

    def __iter__(self) -> Iterator[Any]:
        worker = get_worker_info()
        return self._transform(0 if worker is None else worker.id, iter(self.dataset))


def _loader(
    dataset: Any, transform: Callable[[int, Iterator[Any]], Iterator[Any]], options: Mapping[str, Any]
) -> DataLoader[Any]:
    options = {**options, "worker_init_fn": partial(_start_worker, options.get("worker_init_fn"))}
    return DataLoader(_Transformed(dataset, transform), batch_size=None, collate_fn=_unchanged, **options)


def _start_worker(worker_init_fn: Callable[[int], None] | None, worker_id: int) -> None:
    # A `worker_init_fn` shards a stream by changing `get_worker_info().dataset`, which must be the program's own.
    worker: Any = get_worker_info()
    object.__setattr__(worker, "dataset", worker.dataset.dataset)
    if worker_init_fn is not None:
        worker_init_fn(worker_id)


def _unchanged(value: Any) -> Any:
    return value


def _records(
    combine: Combine, has_labels: bool, worker: int, examples: Iterator[Any]
) -> Iterator[tuple[int, list[tuple[int, float, float]]]]:
    def record(example: Any) -> tuple[int, float, float]:
        content = _hash(example)
        if not has_labels:
            return content, math.nan, math.nan
        batch = combine([example])
        dense = (value for value in tensors_in(batch) if value.layout == torch.strided and not value.is_nested)
        return content, _label(batch), sum(float(value.detach().double().abs().nansum()) for value in dense)

    return ((worker, records) for records in Batching(_RECORDS_PER_MESSAGE).group(map(record, examples)))


def _label(batch: Any) -> float:
    """The target in a batch of one example, or NaN unless it is one number."""
    try:
        _, (target,) = batch
        return float(target)
    except TypeError, ValueError, RuntimeError:
        return math.nan


def _hash(example: Any) -> int:
    digest = blake3()
    for part in _parts(example):
        digest.update(len(part).to_bytes(8))
        digest.update(part)
    return int.from_bytes(digest.digest(8))


def _parts(value: Any) -> Iterator[Any]:
    if isinstance(value, torch.Tensor):
        yield bytes_of(value.to_dense()) if value.numel() else b""
    elif isinstance(value, Mapping | tuple | list):
        for part in value.values() if isinstance(value, Mapping) else value:
            yield from _parts(part)
    elif isinstance(value, np.ndarray) and value.dtype != object:
        yield value.tobytes()
    elif isinstance(value, str | bytes | int | float | np.generic | None):
        yield repr(value).encode()
    else:
        # Equal objects may have different pickles. They then count as augmented, which is safe.
        try:
            yield pickle.dumps(value)
        except pickle.PicklingError, TypeError, AttributeError:
            yield str(id(value)).encode()
