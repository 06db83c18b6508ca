"""Moves tensors between a network and the flat little-endian float32 vector in the preprocessing's layout."""

import io

import numpy as np
import torch
from torch import nn

from node.base.buffers.views import Buffer
from node.learning.program.errors import ProgramError
from node.learning.program.modules import shared_tensors
from node.learning.program.stored_tensors import plain_buffers, stored_arrays
from node.learning.spec.preprocessing import Preprocessing
from node.learning.training.master_weights import MasterWeights
from node.learning.training.tensor_views import tensor_over


def tensors_of(preprocessing: Preprocessing, parameters: Buffer) -> dict[str, torch.Tensor]:
    """Views of the vector. Raises `LearnerError` if it is invalid."""
    return {name: tensor_over(values) for name, values in stored_arrays(preprocessing, parameters).items()}


def dump(preprocessing: Preprocessing, network: nn.Module, masters: MasterWeights | None = None) -> bytes:
    """Return the network's parameters as a flat vector."""
    tensors = shared_tensors(network, plain_buffers(preprocessing))
    for tensor in preprocessing.layout:
        if tensor.name not in tensors or tensors[tensor.name].shape != tensor.shape:
            raise ProgramError(
                f"Training removed or reshaped `{tensor.name}`. Keep the tensors that build_model creates."
            )
    if masters is not None and preprocessing.recipe.follows_pytorch:
        tensors = {**tensors, **masters.results()}
    # This makes one copy of the model, where `torch.cat` and `tobytes` would make two.
    flat = io.BytesIO()
    for tensor in preprocessing.layout:
        flat.write(np.ascontiguousarray(tensors[tensor.name].cpu().numpy(), "<f4").data)
    return flat.getvalue()
