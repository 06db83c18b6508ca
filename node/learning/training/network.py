"""The built-in models for tables: an MLP, or a linear model."""

import torch
from torch import nn

from node.learning.spec.columns import Survival
from node.learning.spec.preprocessing import Preprocessing
from node.learning.training.embedding import PiecewiseLinear, embedding_of


class Network(nn.Module):
    """An MLP with ReLU activations, or a linear model if it has one layer. Outputs logits or a regression value."""

    def __init__(self, preprocessing: Preprocessing) -> None:
        super().__init__()
        shapes = [tensor.shape for tensor in preprocessing.layout if len(tensor.shape) == 2]
        self.embedding = embedding_of(preprocessing)
        self.layers = nn.ModuleList(_Layer(inputs, outputs) for outputs, inputs in shapes)
        if isinstance(preprocessing.recipe.label, Survival):
            # The Cox loss ignores a constant, so this gradient is only rounding error, which Adam would amplify.
            self.get_parameter(f"layers.{len(shapes) - 1}.bias").register_hook(torch.zeros_like)  # type: ignore[no-untyped-call]

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        """Map inputs of shape (rows, width) to (rows,) or (rows, classes)."""
        first, *others = self.layers
        outputs: torch.Tensor
        if self.embedding is None:
            outputs = first(inputs)
        elif isinstance(self.embedding, PiecewiseLinear) and self.embedding.prefers_lookup(inputs):
            outputs = self.embedding.look_up(first, inputs)
        else:
            outputs = first(self.embedding(inputs))
        for layer in others:
            outputs = layer(torch.relu(outputs))
        return outputs if outputs.shape[1] > 1 else outputs.squeeze(1)


class _Layer(nn.Linear):
    def reset_parameters(self) -> None:
        """Leave them uninitialized: they come from the flat vector. `skip_init` would import SymPy."""
