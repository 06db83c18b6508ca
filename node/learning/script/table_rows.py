"""Measures which rows of a model's tables this member changes.

Secure aggregation hides a member's update in a sum. But if nobody else changes a row, such as a customer's embedding,
the sum is that member's update.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import safetensors.torch
import torch
from torch import nn
from torch.optim.optimizer import register_optimizer_step_pre_hook

from node.learning.spec.shared_tables import ROWS_FILE_VARIABLE, ROWS_MIN, few_rows_warning

Masks = dict[str, torch.Tensor]


def embedding_tables(model: nn.Module, parameters: Mapping[str, torch.Tensor]) -> list[str]:
    """The names of those `parameters` that are the weights of embedding layers."""
    weights = {id(layer.weight) for layer in model.modules() if isinstance(layer, nn.Embedding | nn.EmbeddingBag)}
    return [name for name, value in parameters.items() if id(value) in weights and len(value) >= ROWS_MIN]


@contextmanager
def watching_rows(model: nn.Module, parameters: Mapping[str, torch.Tensor]) -> Iterator[Masks]:
    """Watch one round. On exit, the result says for each table which rows training has changed."""
    tables = _tables(model, parameters)
    before = {name: _fingerprints(table) for name, table in tables.items()}
    with_gradient: Masks = {}
    complete: set[str] = set()

    def before_step(*_arguments: Any) -> None:
        if torch.compiler.is_compiling():
            return
        for name, table in tables.items():
            if name not in complete and table.grad is not None and len(table.grad) == len(before[name]):
                with_gradient[name] = _nonzero_rows(table.grad) | with_gradient.get(name, False)
                if with_gradient[name].all():
                    complete.add(name)

    masks: Masks = {}
    with register_optimizer_step_pre_hook(before_step):
        yield masks
    for name, table in tables.items():
        if len(table) == len(before[name]):
            # Weight decay changes every row, but only a gradient depends on the data.
            masks[name] = (_fingerprints(table) != before[name]).any(1) & with_gradient.get(name, True)


def row_warnings(masks: Masks, *, is_alone: bool) -> list[str]:
    """The warnings for this member. A simulation of several sites gets the masks instead, and compares them."""
    if ROWS_FILE_VARIABLE in os.environ and not is_alone:
        safetensors.torch.save_file(masks, os.environ[ROWS_FILE_VARIABLE])
        return []
    return few_rows_warning({name: (int(mask.sum()), len(mask)) for name, mask in masks.items()})


def _tables(model: nn.Module, parameters: Mapping[str, torch.Tensor]) -> dict[str, torch.Tensor]:
    """Embeddings, and any other matrix that the script may index itself."""
    # The rows of these layers are units, some of which may be inactive.
    layers = (layer for layer in model.modules() if isinstance(layer, nn.Linear | nn.RNNBase | nn.RNNCellBase))
    dense = {id(value) for layer in layers for value in layer.parameters(recurse=False)}
    matrices = {name: value for name, value in parameters.items() if value.dim() == 2 and value.numel()}
    return {name: value for name, value in matrices.items() if id(value) not in dense and len(value) >= ROWS_MIN}


def _fingerprints(table: torch.Tensor) -> torch.Tensor:
    """Each row's least and greatest value, which change with the row and need no copy of the table."""
    extremes = torch.aminmax(table.detach().as_subclass(torch.Tensor), dim=1)
    return torch.stack([extremes.min, extremes.max], dim=1).cpu()


def _nonzero_rows(gradient: torch.Tensor) -> torch.Tensor:
    if gradient.layout == torch.sparse_coo:
        rows = torch.zeros(len(gradient), dtype=torch.bool, device="cpu")
        rows[gradient.coalesce().indices()[0].cpu()] = True
        return rows
    return (_fingerprints(gradient) != 0).any(1)
