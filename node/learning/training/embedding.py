"""The piecewise-linear encoding of numeric features (Gorishniy et al. 2022), as an MLP's first step."""

import torch
from torch import nn

from node.learning.data.binning import bins_of
from node.learning.spec.preprocessing import Preprocessing


class PiecewiseLinear(nn.Module):
    """Appends the bins of every numeric feature to the inputs. It has no parameters and no saved state.

    It runs on each batch, because the encoded table would be many times larger than the features.
    """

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
