"""Decides the shape in which a program gets its batches."""

import inspect
import math
from contextlib import suppress
from dataclasses import replace
from numbers import Number
from typing import Final

import numpy as np
import torch

from node.learning.data.arrays import Floats
from node.learning.data.collation import numeric_array
from node.learning.data.datasets import Examples
from node.learning.data.scan import split_batch
from node.learning.program.errors import ProgramError
from node.learning.program.loader import program_function, wrap_program_errors
from node.learning.program.modules import build
from node.learning.spec.recipe import Recipe

_PROBE_ROWS_MAX: Final = 8


def expects_stacked_tuples(recipe: Recipe, examples: Examples) -> bool:
    """Whether the inputs are tuples of equal-shaped arrays, in a program that can use them as one tensor.

    Stored models contain their programs, and predict only with the inputs that they were trained on.
    """
    if recipe.label is None or recipe.is_version_1 or examples.collate is not None:
        return False
    _, batch = next(replace(examples if examples.is_stream else examples[:1], collate=list).in_order(1))
    first = batch and batch[0]
    inputs = first[0] if isinstance(first, tuple | list) and len(first) == 2 else None
    if type(inputs) is not tuple or all(isinstance(part, Number) for part in inputs) or numeric_array(inputs) is None:
        return False
    if program_function(recipe, "predict") and (program_function(recipe, "loss") or program_function(recipe, "train")):
        return True
    if isinstance(network := build(recipe), torch.jit.ScriptModule):
        return True
    parameters = inspect.signature(network.forward).parameters.values()
    return sum(one.default is one.empty and one.kind <= one.POSITIONAL_OR_KEYWORD for one in parameters) == 1


def gets_targets(recipe: Recipe) -> bool:
    """Whether a function of the program gets the batches' targets, which then keep their shape."""
    return any(program_function(recipe, name) for name in ("loss", "train", "evaluate"))


def require_paired_targets(recipe: Recipe, examples: Examples, labels: Floats) -> None:
    """Raise `ProgramError` if `loss` needs targets of shape (rows,), but gets (rows, 1). PyTorch would broadcast."""
    loss = program_function(recipe, "loss")
    if loss is None:
        return
    # The smallest and the largest labels, so that reversing the batch changes its targets.
    count = min(_PROBE_ROWS_MAX, max(2, recipe.training.batch_rows or _PROBE_ROWS_MAX))
    ranks = np.unique(np.linspace(0, len(labels) - 1, count).astype(np.int64))
    _, batch = next(examples[np.argsort(labels)[ranks]].in_order(count), (None, None))
    if batch is None:
        return
    inputs, targets = split_batch(recipe, batch)
    targets = targets.long() if recipe.classes else targets.float()
    network = build(recipe).eval()

    def pairs_rows(targets: torch.Tensor) -> bool:
        with suppress(ProgramError), wrap_program_errors("loss"), torch.no_grad():
            first, second = (float(loss(network, (inputs, one))) for one in (targets, targets.flip(0)))
            return not math.isclose(first, second, rel_tol=1e-6)
        return False

    if not pairs_rows(targets[:, None]) and pairs_rows(targets):
        raise ProgramError(
            "load_data returns targets of shape (batch, 1), but `loss` needs the shape (batch,): it fails, or compares "
            "every output with every target. Return flat targets from load_data, or use targets[:, 0] in `loss`."
        )
