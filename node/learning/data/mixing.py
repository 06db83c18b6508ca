"""Detects a `collate` that augments, as MixUp and CutMix do. Validation must score the examples as they are."""

import copy
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

import torch

from node.learning.data.collation import tensors_in
from node.learning.data.datasets import Examples
from node.learning.program.errors import ProgramError
from node.learning.program.loader import wrap_program_errors

_PROBE_ROWS: Final = 4
_ATTEMPTS: Final = 8
"""An augmentation may apply to only some batches."""


def alters_examples(examples: Examples) -> bool:
    """Whether an example's values in a batch differ from those that it has alone, other than by padding."""
    if not examples.has_own_collate or examples.lookup != "each":
        return False
    # Neighbours often have the same label, which mixing would not change.
    spread = examples if examples.is_stream else examples[:: max(1, len(examples) // _PROBE_ROWS)][:_PROBE_ROWS]
    try:
        _, sample = next(replace(spread, collate=list).in_order(_PROBE_ROWS))
        alone = [_fields(examples.combine, [one]) for one in sample]
        if not all(field.isfinite().all() for fields in alone for field in fields):
            # Such a function, like one that standardizes by batch, needs its batches.
            return False
        return any(_differs(_fields(examples.combine, sample), alone) for _ in range(_ATTEMPTS))
    except ProgramError:
        return False


def _fields(combine: Callable[[Any], Any], sample: list[Any]) -> list[torch.Tensor]:
    """The batch's floating-point tensors that have one entry per example."""
    with wrap_program_errors("collate"):
        # It may change the examples in place.
        batch = combine(copy.deepcopy(sample))
    dense = (value for value in tensors_in(batch) if value.layout == torch.strided and not value.is_nested)
    return [
        value.as_subclass(torch.Tensor)
        for value in dense
        if value.is_floating_point() and value.shape[:1] == (len(sample),)
    ]


def _differs(batch: list[torch.Tensor], alone: list[list[torch.Tensor]]) -> bool:
    if any(len(fields) != len(batch) for fields in alone):
        return False
    for field, singles in zip(batch, zip(*alone, strict=True), strict=True):
        is_unpadded = all(one.shape[1:] == field.shape[1:] and one.dtype == field.dtype for one in singles)
        if is_unpadded and not all(any(torch.allclose(row, one[0], atol=1e-6) for one in singles) for row in field):
            return True
    return False
