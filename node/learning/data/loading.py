"""Calls a program's `load_data`, and validates its examples in one pass that keeps none of them."""

import inspect
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from numbers import Integral, Number
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
from blake3 import blake3
from torch.utils.data import (
    DataLoader,
    IterableDataset,
    RandomSampler,
    SequentialSampler,
    SubsetRandomSampler,
    default_collate,
)

from node.learning.data.collation import collate_stacked, numeric_array, tensors_in
from node.learning.data.datasets import Examples, Indices, Pairs, Placeholders
from node.learning.data.table import Rows
from node.learning.program.helpers import HOOK_PARAMETERS
from node.learning.program.loader import (
    ProgramError,
    build,
    bytes_of,
    config_of,
    program_function,
    variables_of,
    wrap_program_errors,
)
from node.learning.program.seeding import seed_everything
from node.learning.spec.columns import Numeric
from node.learning.spec.recipe import WITHOUT_LABEL, Recipe

_SCAN_ROWS: Final = 32
"""The batch size for validating a data set if the job trains on full batches."""
_BINARY_CLASSES: Final = 2
_SHOWN_MAX: Final = 5
_SAMPLERS: Final = (RandomSampler, SequentialSampler, SubsetRandomSampler)
"""The samplers that visit each of their examples once per epoch, as Lepton does."""


def load_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    """Call `load_data`. With `labelled`, also read every example once to validate it. Raises `ProgramError`."""
    function = program_function(recipe, "load_data")
    if function is None:
        raise ProgramError("The recipe has no columns, so the program must define load_data(path, config).")
    # Not the job's seed: a program that shuffles its files must get the same order, and split, in every job.
    seed_everything(0)
    with wrap_program_errors("load_data"):
        loaded = function(str(path), config_of(recipe))
        examples = _version_1_examples(loaded) if recipe.is_version_1 else _examples(recipe, loaded)
    if not len(examples):
        raise ProgramError("load_data returned no examples.")
    if not isinstance(loaded, DataLoader) and _expects_stacked_tuples(recipe, examples):
        examples = replace(examples, collate=collate_stacked)
    if not labelled:
        return Rows(len(examples), {}, {}, None, (), examples=examples)
    if examples.groups is None:
        examples = replace(examples, groups=_groups(recipe, loaded, len(examples.dataset)))
    rows = _scan(recipe, examples)
    return replace(rows, notes=(*rows.notes, *_usage_notes(recipe, loaded, examples)))


def _usage_notes(recipe: Recipe, loaded: Any, examples: Examples) -> Iterator[str]:
    """Say where Lepton uses the program differently than its author may expect."""
    if isinstance(loaded.dataset if isinstance(loaded, DataLoader) else loaded, IterableDataset):
        yield (
            "load_data returns an IterableDataset, which is read into memory once, so any augmentation is the same in "
            "every epoch: define __len__ and __getitem__ in a Dataset to read it batch by batch"
        )
    if isinstance(loaded, Placeholders):
        yield (
            "the program reads and splits the data itself, so the minimum row counts for training and for publishing "
            "metrics rely on the counts that it reports: check them when you review the program"
        )
    for name, parameters in HOOK_PARAMETERS.items():
        function = variables_of(recipe).get(name)
        if callable(function) and function is not examples.collate and program_function(recipe, name) is None:
            yield (
                f"Lepton does not call the program's `{name}`: it takes other arguments than "
                f"({', '.join(parameters)}), or the program uses it as a helper function"
            )


def _examples(recipe: Recipe, loaded: Any) -> Examples:
    collate, options = program_function(recipe, "collate"), {}
    subset = None
    if isinstance(loaded, Placeholders) and not recipe.held_out:
        subset = np.arange(len(loaded.training_values))
    if isinstance(loaded, DataLoader):
        collate = collate or (None if loaded.collate_fn is default_collate else loaded.collate_fn)
        options = _loader_options(loaded)
        if isinstance(loaded.sampler, SubsetRandomSampler):
            subset = np.array([int(index) for index in loaded.sampler.indices], np.int64)
        loaded = loaded.dataset
    if collate is not None and recipe.privacy is not None:
        raise ProgramError("A private job cannot use a collate function, because it can mix examples. Remove it.")
    if isinstance(loaded, IterableDataset):
        # Splitting and shuffling need random access.
        loaded = list(loaded)
    else:
        loaded = list(loaded) if isinstance(loaded, Iterator) else loaded
        if isinstance(loaded, tuple | list) and len(loaded) == 2 and not _is_example_list(recipe, loaded):
            loaded = _pairs(*loaded)
    if isinstance(loaded, dict | str | tuple) or not (hasattr(loaded, "__len__") and hasattr(loaded, "__getitem__")):
        raise ProgramError(
            "load_data must return a Dataset with a length, a DataLoader, a list of examples or a pair "
            f"(inputs, targets), got {type(loaded).__name__}."
        )
    return Examples(loaded, np.arange(len(loaded)) if subset is None else np.unique(subset), collate, options)


def _expects_stacked_tuples(recipe: Recipe, examples: Examples) -> bool:
    """Whether the inputs are tuples of equal-shaped arrays, in a program that can use them as one tensor.

    Earlier releases stacked all inputs, and their programs must keep working.
    """
    if recipe.label is None or recipe.is_version_1 or examples.collate is not None:
        return False
    ((first,),) = replace(examples, collate=list).read(in_order(1, 1), training=False)
    inputs = first[0] if isinstance(first, tuple | list) and len(first) == 2 else None
    if type(inputs) is not tuple or all(isinstance(part, Number) for part in inputs) or numeric_array(inputs) is None:
        return False
    if program_function(recipe, "predict") and (program_function(recipe, "loss") or program_function(recipe, "train")):
        return True
    if isinstance(network := build(recipe), torch.jit.ScriptModule):
        return True
    parameters = inspect.signature(network.forward).parameters.values()
    return sum(one.default is one.empty and one.kind <= one.POSITIONAL_OR_KEYWORD for one in parameters) == 1


def _pairs(inputs: Any, targets: Any) -> Pairs:
    """A tuple with one entry per target, as `zip(*examples)` gives, holds examples rather than fields."""
    has_fields = isinstance(targets, dict) or (isinstance(targets, tuple) and any(map(np.ndim, targets[:1])))
    if isinstance(inputs, tuple) and not has_fields and len(inputs) == len(targets):
        return Pairs(list(inputs), list(targets))
    return Pairs(inputs, targets)


def _is_example_list(recipe: Recipe, loaded: Any) -> bool:
    """Whether a sequence of length two holds two examples, rather than [inputs, targets]."""
    if recipe.label is not None and isinstance(loaded[0], tuple) and len(loaded[0]) != 2:
        return False
    return isinstance(loaded, list) and isinstance(loaded[0], tuple | dict) and isinstance(loaded[1], tuple | dict)


def _loader_options(loader: DataLoader[Any]) -> dict[str, Any]:
    if loader.batch_size is None or not (
        isinstance(loader.dataset, IterableDataset) or type(loader.sampler) in _SAMPLERS
    ):
        raise ProgramError(
            "Lepton chooses the batches, so the DataLoader from load_data cannot have its own sampler, a "
            "batch_sampler or batch_size=None. Use Subset or SubsetRandomSampler to select examples, and class_weights "
            "or the loss to weight them."
        )
    names = ("num_workers", "worker_init_fn", "prefetch_factor", "multiprocessing_context")
    return {name: getattr(loader, name) for name in names} if loader.num_workers else {}


def _version_1_examples(loaded: Any) -> Examples:
    """Jobs and models from before lazy loading keep their stacked inputs, and their split by content."""
    if isinstance(loaded, torch.utils.data.Dataset):
        source: Any = loaded
        pairs = list(source) if isinstance(source, IterableDataset) else [source[at] for at in range(len(source))]
        loaded = [np.asarray(example) for example, _ in pairs], [float(target) for _, target in pairs]
    inputs, targets = (np.asarray(part) for part in loaded)
    return Examples(Pairs(inputs, targets), np.arange(len(inputs)), groups=_Contents(inputs))


class _Contents(Sequence[bytes]):
    """The bytes of each row of an array, without a copy of all of them."""

    def __init__(self, rows: np.ndarray[Any, Any]) -> None:
        self._rows = rows

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        return self._rows[index].tobytes()


def _groups(recipe: Recipe, loaded: Any, count: int) -> list[bytes] | None:
    if (function := program_function(recipe, "group_ids")) is None:
        return None
    with wrap_program_errors("group_ids"):
        ids = function(loaded, config_of(recipe))
        ids = list(ids.tolist() if hasattr(ids, "tolist") else ids)
    if len(ids) != count:
        raise ProgramError(f"group_ids returned {len(ids)} ids for {count} examples.")
    # The text of other objects, such as an address or a path in the sandbox, may differ between runs.
    if invalid := [type(id_).__name__ for id_ in ids if not isinstance(id_, str | Integral)]:
        raise ProgramError(f"group_ids must return strings or integers, got {invalid[0]}.")
    return [str(id_).encode("utf-8", "surrogateescape") for id_ in ids]


def _scan(recipe: Recipe, examples: Examples) -> Rows:
    """Collect the labels, a digest and warnings."""
    # A program's collate may reorder a batch, which would assign labels to the wrong examples.
    size = 1 if examples.collate is not None else recipe.training.batch_rows or _SCAN_ROWS
    batches = in_order(len(examples), size)
    digest, inputs_seen = blake3(), set[bytes]()
    labels: list[np.ndarray[Any, Any] | None] = []
    not_finite: list[int] = []
    for indices, batch in zip(batches, examples.read(batches, training=False), strict=True):
        inputs, targets = split_batch(recipe, batch)
        for value in _dense(batch):
            digest.update(bytes_of(value))
        if len(inputs_seen) < 2:
            inputs_seen |= _row_digests(inputs, len(indices))
        not_finite += indices[rows_not_finite(inputs, len(indices))].tolist()
        if recipe.label is not None:
            labels.append(_labels(recipe, targets, indices))
    notes = []
    if not_finite:
        notes.append(f"{describe_examples(not_finite)} NaN or infinite inputs: check what load_data returns")
    if len(examples) > 1 and len(inputs_seen) == 1:
        notes.append(
            f"all {len(examples)} examples have identical inputs, so the model cannot learn to tell them apart: "
            "check what load_data returns"
        )
    scalars = [part for part in labels if part is not None]
    column = np.concatenate(scalars) if scalars and len(scalars) == len(labels) else None
    return Rows(len(examples), {}, {}, column, tuple(notes), examples=replace(examples, digest=digest.digest()))


def in_order(rows: int, batch_rows: int) -> list[Indices]:
    """Batches of consecutive positions."""
    return [np.arange(start, min(rows, start + batch_rows)) for start in range(0, rows, batch_rows)]


def split_batch(recipe: Recipe, batch: Any) -> tuple[Any, Any]:
    """Return (inputs, targets). Without a label, the inputs are the whole batch and the targets are None."""
    if recipe.label is None:
        return batch, None
    if isinstance(batch, tuple) and len(batch) == 2 and isinstance(batch[1], list):
        # Numbers may still be text, as a CSV reader returns them.
        with suppress(ValueError):
            if all(isinstance(target, str) for target in batch[1]):
                batch = batch[0], torch.tensor([float(target) for target in batch[1]], dtype=torch.float64)
    if not isinstance(batch, tuple | list) or len(batch) != 2 or not isinstance(batch[1], torch.Tensor):
        raise ProgramError(
            "In a job with a label, each example must be a pair (inputs, target), and the targets must be numbers or "
            f"tensors of one shape. For other examples, {WITHOUT_LABEL}."
        )
    inputs, targets = batch
    return inputs, targets.reshape(-1) if targets.shape[1:] == (1,) else targets


def _labels(recipe: Recipe, targets: torch.Tensor, indices: Indices) -> np.ndarray[Any, Any] | None:
    """Validate a batch's targets. Return them if each is one number, and None if they are tensors such as masks."""
    advice = f"For other targets, {WITHOUT_LABEL}."
    if (invalid := rows_not_finite(targets, len(indices))).any():
        raise ProgramError(f"load_data must return finite targets, but {describe_examples(indices[invalid])} others.")
    if targets.ndim != 1:
        if isinstance(recipe.label, Numeric):
            raise ProgramError(f"A numeric label needs one number per example. {advice}")
        if not recipe.classes and not ((targets >= 0) & (targets <= 1)).all():
            raise ProgramError(f"A 0/1 label needs targets from 0 to 1. {advice}")
        return None
    if len(targets) != len(indices):
        raise ProgramError(f"collate returned {len(targets)} targets for a batch of {len(indices)}. {advice}")
    labels: np.ndarray[Any, Any] = targets.double().numpy()
    classes = len(recipe.classes) or _BINARY_CLASSES
    if recipe.is_classification and not np.isin(labels, np.arange(classes)).all():
        raise ProgramError(f"load_data must return class indices from 0 to {classes - 1} as targets. {advice}")
    return labels


def rows_not_finite(batch: Any, rows: int) -> np.ndarray[Any, np.dtype[np.bool_]]:
    """A mask of the batch's examples that contain NaN or an infinity."""
    if isinstance(batch, list) and len(batch) == rows > 1:
        return np.array([rows_not_finite(example, 1)[0] for example in batch])
    if isinstance(batch, dict | tuple):
        masks = [rows_not_finite(part, rows) for part in (batch.values() if isinstance(batch, dict) else batch)]
        return np.logical_or.reduce([np.zeros(rows, np.bool_), *masks])  # type: ignore[no-any-return]
    mask = np.zeros(rows, np.bool_)
    for value in _dense(batch):
        if value.is_floating_point() and (rows == 1 or value.shape[:1] == (rows,)):
            mask |= ~value.isfinite().reshape(rows, -1).all(1).cpu().numpy()
    return mask


def describe_examples(indices: Any) -> str:
    """The start of a sentence about the examples at these zero-based positions."""
    numbers = sorted(int(index) for index in indices)
    shown = ", ".join(map(str, numbers[:_SHOWN_MAX]))
    if len(numbers) == 1:
        return f"example {numbers[0] + 1} (index {shown}) has"
    return f"{len(numbers)} examples (indices {shown}{', …' if len(numbers) > _SHOWN_MAX else ''}) have"


def _row_digests(inputs: Any, rows: int) -> set[bytes]:
    """A digest of each example's inputs. Empty unless they are stacked tensors, which can be compared."""
    if not isinstance(inputs, torch.Tensor) or inputs.layout != torch.strided or inputs.shape[:1] != (rows,):
        return set()
    return {blake3(bytes_of(row)).digest() for row in inputs}


def _dense(batch: Any) -> list[torch.Tensor]:
    tensors = (value for value in tensors_in(batch) if value.layout == torch.strided and not value.is_nested)
    # Subclasses such as MONAI's MetaTensor make every operation slow.
    return [value.as_subclass(torch.Tensor) for value in tensors if value.numel()]
