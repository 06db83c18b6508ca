"""Divides a large model for its way to and from a script, so that neither process needs a second copy of it."""

from collections.abc import Mapping
from typing import Final

import torch

from node.learning.script.layout import Layout

SHARD_BYTES: Final = 64 << 20

Tensors = dict[str, torch.Tensor]


def split_state(state: Mapping[str, torch.Tensor], layout: Layout) -> tuple[list[Tensors], Tensors]:
    """The shards, which travel in requests of their own, and the remaining tensors. A small model has no shards."""
    shards: list[Tensors] = []
    shard: Tensors = {}
    size = 0
    for name in layout.parameters:
        # The script makes the master weights of 16-bit parameters all at once.
        if layout.dtype_of(name) != "float32":
            continue
        shard[name] = state[name]
        size += state[name].nbytes
        if size >= SHARD_BYTES:
            shards.append(shard)
            shard = {}
            size = 0
    sharded = {name for shard in shards for name in shard}
    return shards, {name: value for name, value in state.items() if name not in sharded}
