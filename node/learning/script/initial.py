"""The tensors from which a script's stand-in model is built."""

import json
import os
from collections.abc import Mapping
from typing import Any

import numpy as np
import safetensors.torch
import torch

from node.learning.script.layout import Layout
from node.learning.spec.families import INITIAL_ARRAYS


def initial_tensors(config: Mapping[str, Any], layout: Layout) -> dict[str, torch.Tensor]:
    """The draft's initial values, or placeholders if the worker lacks them because a model file replaces them all."""
    path = config["files"].get(config[INITIAL_ARRAYS])
    if path is not None and os.path.exists(path):
        return safetensors.torch.load_file(path)
    types = layout.parameters | layout.buffers
    # Unlike those of torch, these zeros take no memory until they are written.
    return {
        name: torch.from_numpy(np.zeros(json.loads(text[text.index("[") :]), np.float32))
        for name, text in types.items()
    }
