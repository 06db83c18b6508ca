"""A script's averaged tensors in its worker, which only moves them. This module must not import torch."""

from collections.abc import Collection, Mapping

import numpy as np

from node.learning.program.stored_tensors import (
    buffer_name,
    decode_arrays,
    encode_buffer,
    plain_buffers,
    require_shapes,
)
from node.learning.script.layout import Layout
from node.learning.spec.modelfile import Floats32
from node.learning.spec.preprocessing import Preprocessing

State = dict[str, Floats32]
"""The tensors as float32, by their names in the script's model."""


def decode_state(preprocessing: Preprocessing, stored: Mapping[str, Floats32], layout: Layout) -> State:
    """The state in a model's `stored_arrays`, whose parameters it shares. Raises `ProgramError` unless they fit."""
    plain = plain_buffers(preprocessing)
    shapes = {name: layout.shape_of(name) for name in layout.parameters}
    shapes |= {buffer_name(name, plain): layout.shape_of(name) for name in layout.buffers}
    require_shapes(preprocessing, shapes)
    return decode_arrays(stored)


def encode_buffers(state: State, layout: Layout, plain: Collection[str]) -> dict[str, Floats32]:
    """The buffers as a model file stores them. See `plain_buffers`."""
    buffers = {buffer_name(name, plain): state[name] for name in layout.buffers}
    return {name: encode_buffer(name, values, np) for name, values in buffers.items()}
