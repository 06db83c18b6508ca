"""Ties the embedding tables that stay at a member to the data on which it has trained them.

Their rows are usually persons. In other data, row 7 may be somebody else, or somebody who has opted out. So the local
tensors record their data's digest, and the tables start afresh on any other. Layers such as a head carry over.
"""

from collections.abc import Iterator, Mapping, Sequence

import torch
from torch import nn

from node.learning.program.embedding_tables import bare_parameters


class LocalTables:
    """The tensors of a script that stay at its member: the excluded ones, and those of the modules in `keep`."""

    def __init__(self, model: nn.Module, excluded: Mapping[str, torch.Tensor], kept: Sequence[nn.Module]) -> None:
        self._modules = nn.ModuleList([model, *kept])
        self._tensors = dict(excluded)
        shared = {id(value) for _, value in _named_tensors(model)}
        for index, module in enumerate(kept):
            own = {name: value for name, value in _named_tensors(module) if id(value) not in shared}
            self._tensors |= {f"keep[{index}].{name}": value for name, value in own.items()}

    def embeddings(self) -> list[str]:
        """The names of those that are the weights of embedding layers."""
        layers = (layer for layer in self._modules.modules() if isinstance(layer, nn.Embedding | nn.EmbeddingBag))
        weights = {id(layer.weight) for layer in layers}
        return [name for name, value in self._tensors.items() if id(value) in weights]

    def bare(self) -> list[str]:
        """The names of those that are tables too if the script looks up their rows."""
        return bare_parameters(self._modules, self._tensors)

    def tensors(self, names: Sequence[str]) -> list[torch.Tensor]:
        """Those with these names."""
        return [self._tensors[name] for name in names]


def _named_tensors(module: nn.Module) -> Iterator[tuple[str, torch.Tensor]]:
    yield from module.named_parameters()
    yield from module.named_buffers()
