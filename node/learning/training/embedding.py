"""The encodings of numeric features in bins, as the first step of an MLP or a linear model."""

from typing import Any, Final

import numpy as np
import torch
from torch import nn
from torch.nn.functional import embedding_bag

from node.learning.data.binning import bins_of, edges_of
from node.learning.spec.models import Logistic
from node.learning.spec.preprocessing import Preprocessing

LOOKUP_ROWS_MIN: Final = 256
LOOKUP_BINS_MIN: Final = 48
"""With fewer rows or bins, or on a GPU, multiplying all bins is faster than `PiecewiseLinear.look_up`."""


def embedding_of(preprocessing: Preprocessing) -> nn.Module | None:
    """The module that appends the bins of every numeric feature to the inputs, if the model has bins.

    It has no parameters and no saved state. It runs on each batch, because the encoded table would be many times
    larger than the features.
    """
    if not preprocessing.recipe.bins:
        return None
    if isinstance(preprocessing.recipe.model, Logistic):
        return Triangular(preprocessing)
    return PiecewiseLinear(preprocessing)


class PiecewiseLinear(nn.Module):
    """The encoding of Gorishniy et al. 2022, for an MLP."""

    indices: torch.Tensor
    offsets: torch.Tensor
    lows: torch.Tensor
    at_edges: torch.Tensor
    """The bins of a value on each edge, of shape (edges, bins)."""

    def __init__(self, preprocessing: Preprocessing) -> None:
        super().__init__()
        bins = bins_of(preprocessing.recipe)
        self._scale = bins.scale
        indices = torch.tensor(preprocessing.numeric_features, dtype=torch.int64)
        self.register_buffer("indices", indices, persistent=False)
        self.register_buffer("offsets", torch.from_numpy(bins.offsets), persistent=False)
        self.register_buffer("lows", torch.from_numpy(bins.lows), persistent=False)
        edges = torch.from_numpy(edges_of(preprocessing.recipe))
        self.register_buffer("at_edges", self._encode(edges), persistent=False)

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """Map (rows, width) to (rows, width + numeric features * bins)."""
        return torch.cat([inputs, self._encode(self._positions(inputs)).flatten(1)], 1)

    def prefers_lookup(self, inputs: torch.Tensor) -> bool:
        """Whether `look_up` is the faster way to apply a layer to this batch."""
        is_large = len(inputs) >= LOOKUP_ROWS_MIN and len(self.lows) >= LOOKUP_BINS_MIN
        return is_large and inputs.is_cpu and len(self.indices) > 0

    def look_up(self, layer: nn.Module, inputs: torch.Tensor) -> torch.Tensor:
        """Return `layer(self(inputs))` for a linear layer, without encoding the rows.

        The encoding is linear between two edges and constant beyond the outermost, so its product with the weights is
        too. This tabulates that product at the edges, and interpolates between the two that enclose each value.
        """
        features, bins = len(self.indices), len(self.lows)
        plain, binned = layer.get_parameter("weight").T.split([inputs.shape[1], features * bins])  # type: ignore[no-untyped-call]
        reach = bins // 2
        positions = self._positions(inputs).clamp(-reach, reach)
        below = positions.floor().long().clamp(-reach, reach - 1)
        # Most batches stay far from the outermost edges.
        first, last = int(below.min()), int(below.max()) + 1
        at_edges = self.at_edges[reach + first : reach + last + 1]
        table = torch.bmm(at_edges.expand(features, -1, -1), binned.unflatten(0, (features, bins)))
        others = torch.addmm(layer.get_parameter("bias"), inputs, plain)
        lower = below - first + torch.arange(features) * len(at_edges)
        fractions = positions - below
        entries = torch.cat([lower, lower + 1], 1)
        shares = torch.cat([1 - fractions, fractions], 1)
        interpolated: torch.Tensor = _WeightedSums.apply(table.flatten(0, 1), entries, shares)
        return others + interpolated

    def _positions(self, inputs: torch.Tensor) -> torch.Tensor:
        """The numeric features, in units of one bin."""
        return inputs.index_select(1, self.indices) * self._scale

    def _encode(self, positions: torch.Tensor) -> torch.Tensor:
        return (positions.unsqueeze(-1) - self.offsets).clamp_(self.lows, self.lows + 1)


class Triangular(nn.Module):
    """One feature for each edge, which is 1 there and falls to 0 at the neighbouring edges.

    At most two of a column's features are nonzero, so a row's gradient stays short, and loses little to clipping.
    """

    indices: torch.Tensor
    edges: torch.Tensor

    def __init__(self, preprocessing: Preprocessing) -> None:
        super().__init__()
        self._scale = bins_of(preprocessing.recipe).scale
        self._reach = preprocessing.recipe.bins / 2
        indices = torch.tensor(preprocessing.numeric_features, dtype=torch.int64)
        self.register_buffer("indices", indices, persistent=False)
        self.register_buffer("edges", torch.from_numpy(edges_of(preprocessing.recipe)), persistent=False)

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """Map (rows, width) to (rows, width + numeric features * edges)."""
        positions = inputs.index_select(1, self.indices).unsqueeze(2) * self._scale
        distances = (positions.clamp(-self._reach, self._reach) - self.edges).abs()
        return torch.cat([inputs, torch.relu(1 - distances).flatten(1)], 1)


class _WeightedSums(torch.autograd.Function):
    """For each row, the sum of `table[entries] * shares`. Only the table gets a gradient.

    This is `embedding_bag`, whose own backward pass is many times slower than its forward pass. The gradient is the
    same kind of sum with rows and entries exchanged, so both passes can use the fast kernel.
    """

    @staticmethod
    def forward(ctx: Any, table: torch.Tensor, entries: torch.Tensor, shares: torch.Tensor) -> torch.Tensor:
        ctx.save_for_backward(entries, shares)
        ctx.table_length = len(table)
        return embedding_bag(entries, table.detach(), mode="sum", per_sample_weights=shares)

    @staticmethod
    def backward(ctx: Any, *gradients: Any) -> tuple[torch.Tensor, None, None]:
        (gradient,) = gradients
        entries, shares = ctx.saved_tensors
        # NumPy sorts integers of up to 16 bits in linear time.
        keys = entries.numpy().astype(np.min_scalar_type(ctx.table_length))
        order = torch.from_numpy(keys.argsort(axis=None, kind="stable"))
        rows = order // entries.shape[1]
        counts = torch.bincount(entries.flatten(), minlength=ctx.table_length)
        starts = counts.cumsum(0) - counts
        return embedding_bag(rows, gradient, starts, mode="sum", per_sample_weights=shares.flatten()[order]), None, None
