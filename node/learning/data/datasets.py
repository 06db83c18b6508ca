"""A lazy view of the examples that a program's `load_data` returns. They are read one batch at a time."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np
import torch
from torch.utils.data import ConcatDataset, DataLoader, Dataset, Subset

from node.learning.data.collation import collate, numeric_array
from node.learning.program.loader import ProgramError, wrap_program_errors

PARTITION_VARIABLE: Final = "LEPTON_PARTITION"
"""Environment variable with the member's position among a job's participants, such as 0/4. Unset without a job."""

Indices = np.ndarray[Any, np.dtype[np.int64]]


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


class Placeholders(Dataset[int]):
    """Stands for the examples of a program that reads and splits its data itself. Each is a distinct integer."""

    def __init__(self, training: int, validation: int, first: int) -> None:
        self.training_values = range(first, first + training)
        self.validation_values = range(first + training, first + training + validation)

    def __len__(self) -> int:
        return len(self.training_values) + len(self.validation_values)

    def __getitem__(self, index: int) -> int:
        return self.training_values.start + index


@dataclass(frozen=True, slots=True)
class TargetScaling:
    """Standardizes regression targets, and clips them to [low, high]."""

    mean: float
    scale: float
    low: float
    high: float


@dataclass(frozen=True, slots=True, eq=False)
class Examples:
    """Some of a data set's examples. Indexing selects a subset without reading anything."""

    dataset: Any
    """A map-style `Dataset`."""
    indices: Indices
    collate: Callable[[list[Any]], Any] | None = None
    """The program's own collate function."""
    loader_options: Mapping[str, Any] = field(default_factory=dict)
    """Options for worker processes, if `load_data` returned a `DataLoader` that has them."""
    groups: Sequence[bytes] | None = None
    """For each example of `dataset`, the id that decides its side of the validation split."""
    digest: bytes = b""
    """A hash of the contents, which other members cannot predict."""
    scaling: TargetScaling | None = None

    def __len__(self) -> int:
        return len(self.indices)

    def __getitem__(self, selection: Any) -> "Examples":
        return replace(self, indices=self.indices[selection])

    def own_split(self) -> np.ndarray[Any, np.dtype[np.bool_]] | None:
        """A mask of the validation examples, if the program splits its data itself."""
        return self.indices >= len(self.dataset.training_values) if isinstance(self.dataset, Placeholders) else None

    def group_ids(self) -> Iterator[bytes]:
        """Each example's group id, which is its position unless the program supplies one."""
        for index in self.indices.tolist():
            yield str(index).encode() if self.groups is None else self.groups[index]

    def read(self, batches: Sequence[Indices], *, training: bool) -> Iterator[Any]:
        """Read and collate each batch of positions in this view. Raises `ProgramError`."""
        if self.loader_options and len(batches) > 1:
            sampler = [self.indices[batch].tolist() for batch in batches]
            collate_fn = self.collate or collate
            with wrap_program_errors("the data set"):
                _set_training(self.dataset, training)
                yield from DataLoader(self.dataset, batch_sampler=sampler, collate_fn=collate_fn, **self.loader_options)
        else:
            for batch in batches:
                yield self._fetch(self.indices[batch], training)

    def _fetch(self, indices: Indices, training: bool) -> Any:
        is_sliceable = isinstance(self.dataset, Pairs) and self.collate is None
        if is_sliceable and (batch := self.dataset.slice(indices)) is not None:
            return batch
        with wrap_program_errors("the data set"):
            _set_training(self.dataset, training)
            if fetch_all := getattr(self.dataset, "__getitems__", None):
                examples = fetch_all(indices.tolist())
            else:
                examples = [self.dataset[index] for index in indices.tolist()]
        if self.collate is not None:
            with wrap_program_errors("collate"):
                return self.collate(examples)
        try:
            return collate(examples)
        except (KeyError, TypeError, ValueError, RuntimeError) as error:
            raise ProgramError(
                f"Cannot combine the examples into a batch ({type(error).__name__}: {error}). Give all examples the "
                "same fields, or define collate(examples)."
            ) from error


def concatenate(parts: Sequence[Examples]) -> Examples:
    """Join the examples of several calls of one program's `load_data`."""
    dataset: Any = ConcatDataset([Subset(part.dataset, part.indices.tolist()) for part in parts])
    digest = b"".join(part.digest for part in parts)
    return replace(parts[0], dataset=dataset, indices=np.arange(len(dataset)), groups=None, digest=digest)


def _set_training(dataset: Any, training: bool) -> None:
    """Set the `training` attribute of the data sets that have one, so that they can switch augmentation off."""
    if isinstance(getattr(dataset, "training", None), bool):
        dataset.training = training
    if isinstance(dataset, ConcatDataset):
        for part in dataset.datasets:
            _set_training(part, training)
    elif isinstance(dataset, Subset):
        _set_training(dataset.dataset, training)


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
