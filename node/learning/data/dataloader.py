"""Reads training batches with the settings of a program's `DataLoader`, and keeps its persistent workers."""

from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal

import torch
from torch.utils.data import BatchSampler, DataLoader

from node.learning.data.sampling import Sampling

_WORKER_OPTIONS: Final = ("num_workers", "worker_init_fn", "prefetch_factor", "multiprocessing_context", "timeout")

Lookup = Literal["each", "list", "item"]
"""How a batch is read: `dataset[i]` for each index, `dataset[indices]`, or one `dataset[i]` that is a whole batch."""
Draw = Callable[[], Iterator[list[int]]]
"""Returns the indices of each batch of an epoch."""


@dataclass(frozen=True, slots=True, eq=False)
class TrainingLoader:
    """How a program wants its training batches to be drawn and read."""

    sampling: Sampling
    options: Mapping[str, Any] = field(default_factory=dict)
    _loaders: dict[Hashable, Any] = field(default_factory=dict)

    def cached[T](self, key: Hashable, create: Callable[[], T]) -> T:
        """The last loader if it has this key, so that persistent workers live across epochs and rounds."""
        if key not in self._loaders:
            self._loaders.clear()
            self._loaders[key] = create()
        return self._loaders[key]  # type: ignore[no-any-return]


def lookup_of(loader: DataLoader[Any]) -> Lookup:
    """How this loader reads a batch from its data set."""
    if loader.batch_sampler is not None:
        return "each"
    return "list" if isinstance(loader.sampler, BatchSampler) else "item"


def worker_options(loader: DataLoader[Any]) -> dict[str, Any]:
    """The options that apply to every pass over the data, in training or not."""
    return {name: getattr(loader, name) for name in _WORKER_OPTIONS} if loader.num_workers else {}


def training_options(loader: DataLoader[Any]) -> dict[str, Any]:
    """The options for training. Validation must not advance the generator, nor use the persistent workers."""
    return worker_options(loader) | {
        "generator": loader.generator,
        "persistent_workers": loader.persistent_workers,
        "pin_memory": loader.pin_memory and torch.cuda.is_available(),
    }


class IndexedLoader:
    """A `DataLoader` over a map-style data set that takes new batches in each pass, and reports their indices."""

    def __init__(self, dataset: Any, collate: Callable[[Any], Any], lookup: Lookup, options: Mapping[str, Any]) -> None:
        self._keys = _Keys(lookup)
        keys: dict[str, Any] = (
            {"batch_sampler": self._keys} if lookup == "each" else {"sampler": self._keys, "batch_size": None}
        )
        self._loader = DataLoader(dataset, collate_fn=collate, **keys, **options)

    def read(self, draw: Draw) -> Iterator[tuple[list[int], Any]]:
        """Yield the indices and the contents of each batch."""
        self._keys.draw = draw
        batches = iter(self._loader)
        # A reference cycle through `draw` would keep persistent workers alive after their last use.
        pending, self._keys.draw = self._keys.pending, _nothing
        for batch in batches:
            yield pending.popleft(), batch


class _Keys:
    """A sampler that remembers the batches that the workers are reading ahead."""

    def __init__(self, lookup: Lookup) -> None:
        self.draw: Draw = _nothing
        self.pending: deque[list[int]] = deque()
        self._lookup = lookup

    def __iter__(self) -> Iterator[Any]:
        self.pending = deque()
        return self._record(self.draw(), self.pending)

    def _record(self, batches: Iterator[list[int]], pending: deque[list[int]]) -> Iterator[Any]:
        for batch in batches:
            pending.append(batch)
            yield batch[0] if self._lookup == "item" else batch


def _nothing() -> Iterator[list[int]]:
    return iter(())
