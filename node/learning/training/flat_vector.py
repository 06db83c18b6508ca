"""Moves tensors between a network and the flat little-endian float32 vector in the preprocessing's layout.

A `bytearray` is a vector that its owner has given up: see `Backend.trains_in_place`.
"""

import io

import numpy as np
import torch
from torch import nn

from node.base.buffers.views import Buffer
from node.learning.program.errors import ProgramError
from node.learning.program.loader import load_tensors, plain_buffers, shared_tensors
from node.learning.spec.modelfile import finite_parameters
from node.learning.spec.preprocessing import Preprocessing
from node.learning.training.master_weights import MasterWeights
from node.learning.training.tensor_views import tensor_over


def tensors_of(preprocessing: Preprocessing, parameters: Buffer) -> dict[str, torch.Tensor]:
    """Views of the vector. Raises `LearnerError` if it is invalid."""
    flat = tensor_over(finite_parameters(preprocessing, parameters, "The base model"))
    parts = flat.split([tensor.length for tensor in preprocessing.layout])  # type: ignore[no-untyped-call]
    return {tensor.name: part.view(tensor.shape) for tensor, part in zip(preprocessing.layout, parts, strict=True)}


def fill(network: nn.Module, tensors: dict[str, torch.Tensor], parameters: Buffer) -> None:
    """Load the `tensors_of` this vector. A stand-in takes over its memory, if it may."""
    if _is_taken_over(parameters, network):
        for name, value in network.named_parameters():
            value.data = tensors.pop(name)
    load_tensors(network, tensors)


def dump(
    preprocessing: Preprocessing, network: nn.Module, masters: MasterWeights | None = None, base: bytes = b""
) -> bytes:
    """Return the network's parameters as a flat vector. That is `base` itself, if the network has taken it over."""
    tensors = shared_tensors(network, plain_buffers(preprocessing))
    for tensor in preprocessing.layout:
        if tensor.name not in tensors or tensors[tensor.name].shape != tensor.shape:
            raise ProgramError(
                f"Training removed or reshaped `{tensor.name}`. Keep the tensors that build_model creates."
            )
    if masters is not None and preprocessing.recipe.follows_pytorch:
        tensors = {**tensors, **masters.results()}
    if _is_taken_over(base, network):
        offset = 0
        for tensor in preprocessing.layout:
            np.ndarray(tensor.shape, "<f4", base, offset)[...] = tensors[tensor.name].numpy()
            offset += 4 * tensor.length
        return base
    # This makes one copy of the model, where `torch.cat` and `tobytes` would make two.
    flat = io.BytesIO()
    for tensor in preprocessing.layout:
        flat.write(np.ascontiguousarray(tensors[tensor.name].cpu().numpy(), "<f4").data)
    return flat.getvalue()


def _is_taken_over(parameters: object, network: nn.Module) -> bool:
    return isinstance(parameters, bytearray) and getattr(network, "only_holds_tensors", False)
