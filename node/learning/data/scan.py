"""Validates a program's examples and batches. One pass over the examples collects their labels, and keeps none."""

from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import numpy as np
import torch
from blake3 import blake3

from node.base.messages import Message
from node.learning.data.arrays import Indices
from node.learning.data.collation import tensors_in
from node.learning.data.datasets import Examples
from node.learning.data.rows import Rows
from node.learning.data.streams import Stream
from node.learning.program.errors import ProgramError
from node.learning.program.modules import bytes_of
from node.learning.spec.columns import Numeric
from node.learning.spec.recipe import WITHOUT_LABEL, Recipe

_SCAN_ROWS: Final = 32
"""The batch size for validating a data set if the job trains on full batches."""
_BINARY_CLASSES: Final = 2
_SHOWN_MAX: Final = 5


def scan(recipe: Recipe, examples: Examples) -> Rows:
    """Collect the labels, a digest and warnings, and set aside what `collate` drops. Raises `ProgramError`."""
    # A program's collate may reorder a batch, which would assign labels to the wrong examples.
    size = 1 if examples.collate is not None else recipe.training.batch_rows or _SCAN_ROWS
    digest, inputs_seen = blake3(), set[bytes]()
    labels, is_kept = np.full(len(examples), np.nan), np.zeros(len(examples), np.bool_)
    not_finite: list[int] = []
    is_column = False
    for indices, batch in examples.in_order(size):
        if batch is None:
            continue
        is_kept[indices] = True
        inputs, targets = split_batch(recipe, batch)
        for value in _dense(batch):
            digest.update(bytes_of(value))
        if len(inputs_seen) < 2:
            inputs_seen |= _row_digests(inputs, len(indices))
        not_finite += indices[rows_not_finite(inputs, len(indices))].tolist()
        if recipe.label is not None:
            is_column = recipe.follows_pytorch and isinstance(batch[1], torch.Tensor) and batch[1].shape[1:] == (1,)
            labels[indices] = _labels(recipe, targets, indices, is_whole_batch=examples.lookup == "item")
    if isinstance(stream := examples.dataset, Stream):
        labels, is_kept = labels[stream.originals], is_kept[stream.originals]
        if stream.identity == "unknown" and not np.isnan(labels[is_kept]).any():
            # This pass may have had another order than the one by which the stream excludes classes.
            labels, is_kept = stream.reference.labels, ~np.isnan(stream.reference.labels)
    if not is_kept.any():
        raise ProgramError(
            "collate returned nothing for any example on its own. It must accept a list of one example, and the "
            "examples must not be None."
        )
    notes = []
    if not_finite:
        notes.append(f"{describe_examples(not_finite)} NaN or infinite inputs: check what load_data returns")
    if not is_kept.all() and examples.collate is not None:
        notes.append(f"{describe_examples(examples.indices[~is_kept])} been dropped by collate")
    if is_kept.sum() > 1 and len(inputs_seen) == 1:
        notes.append(
            f"all {is_kept.sum()} examples have identical inputs, so the model cannot learn to tell them apart: "
            "check what load_data returns"
        )
    kept = replace(
        examples[is_kept], digest=digest.digest(), has_column_targets=is_column, dropped=examples.indices[~is_kept]
    )
    column = None if np.isnan(labels[is_kept]).any() else labels[is_kept]
    return Rows(len(kept), {}, {}, column, tuple(notes), examples=kept)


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
            Message.of(
                "In a job with a label, each example must be a pair (inputs, target), and the targets must be "
                "numbers or tensors of one shape. For other examples, {without_label}.",
                without_label=WITHOUT_LABEL,
            )
        )
    inputs, targets = batch
    return inputs, targets.reshape(-1) if targets.shape[1:] == (1,) else targets


def _labels(recipe: Recipe, targets: torch.Tensor, indices: Indices, *, is_whole_batch: bool) -> Any:
    """Validate a batch's targets. Return them if each example has one number, and otherwise NaN, such as for masks."""
    advice = Message.of("For other targets, {without_label}.", without_label=WITHOUT_LABEL)
    if (invalid := rows_not_finite(targets, len(indices))).any():
        raise ProgramError(f"load_data must return finite targets, but {describe_examples(indices[invalid])} others.")
    if is_whole_batch and not targets.ndim:
        raise ProgramError(
            Message.of(
                "With batch_size=None, each item must be a batch, but its target is one number. {advice}", advice=advice
            )
        )
    if targets.ndim != 1:
        if isinstance(recipe.label, Numeric):
            raise ProgramError(Message.of("A numeric label needs one number per example. {advice}", advice=advice))
        if not recipe.classes and not ((targets >= 0) & (targets <= 1)).all():
            raise ProgramError(Message.of("A 0/1 label needs targets from 0 to 1. {advice}", advice=advice))
        return np.nan
    if len(targets) != len(indices) and not is_whole_batch:
        raise ProgramError(
            Message.of(
                "collate returned {targets} targets for a batch of {indices}. {advice}",
                targets=len(targets),
                indices=len(indices),
                advice=advice,
            )
        )
    labels = targets.detach().cpu().double().numpy()
    classes = len(recipe.classes) or _BINARY_CLASSES
    if recipe.is_classification and not np.isin(labels, np.arange(classes)).all():
        raise ProgramError(
            Message.of(
                "load_data must return class indices from 0 to {value} as targets. {advice}",
                value=classes - 1,
                advice=advice,
            )
        )
    if len(labels) == len(indices):
        return labels
    # The scaling of a numeric label needs a value for each item.
    return labels.mean() if isinstance(recipe.label, Numeric) else np.nan


def rows_not_finite(batch: Any, rows: int) -> np.ndarray[Any, np.dtype[np.bool_]]:
    """A mask of the batch's examples that contain NaN or an infinity."""
    if isinstance(batch, list) and len(batch) == rows > 1:
        return np.array([rows_not_finite(example, 1)[0] for example in batch])
    if isinstance(batch, dict | tuple):
        masks = [rows_not_finite(part, rows) for part in (batch.values() if isinstance(batch, dict) else batch)]
        return np.logical_or.reduce([np.zeros(rows, np.bool_), *masks])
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
