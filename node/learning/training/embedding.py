"""The encodings of numeric features in bins, as the first step of an MLP or a linear model."""

import torch
from torch import nn

from node.learning.data.binning import bins_of, edges_of
from node.learning.spec.models import Logistic
from node.learning.spec.preprocessing import Preprocessing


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

    def __init__(self, preprocessing: Preprocessing) -> None:
        super().__init__()
        bins = bins_of(preprocessing.recipe)
        self._scale = bins.scale
        indices = torch.tensor(preprocessing.numeric_features, dtype=torch.int64)
        self.register_buffer("indices", indices, persistent=False)
        self.register_buffer("offsets", torch.from_numpy(bins.offsets), persistent=False)
        self.register_buffer("lows", torch.from_numpy(bins.lows), persistent=False)

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """Map (rows, width) to (rows, width + numeric features * bins)."""
        positions = inputs.index_select(1, self.indices).unsqueeze(2) * self._scale
        encoded = (positions - self.offsets).clamp_(self.lows, self.lows + 1)
        return torch.cat([inputs, encoded.flatten(1)], 1)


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
