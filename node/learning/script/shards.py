"""Divides a large model for its way to and from a script, so that neither process needs a second copy of it.

A shard has whole rows of parameters. Each piece is named after its parameter and its rows, such as `head.weight[0:10]`.
This module must not import torch.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from node.learning.script.layout import Layout
from node.learning.script.state import State
from node.learning.spec.modelfile import Floats32

SHARD_BYTES: Final = 32 << 20
_ROWS: Final = re.compile(r"\[(\d+):(\d+)\]$")


def split_state(state: Mapping[str, Floats32], layout: Layout) -> tuple[list[State], State]:
    """The shards, which travel in requests of their own, and the remaining tensors. A small model has no shards."""
    # The script makes the master weights of 16-bit parameters all at once.
    names = [name for name in layout.parameters if layout.dtype_of(name) == "float32" and state[name].ndim]
    if sum(state[name].nbytes for name in names) < SHARD_BYTES:
        return [], dict(state)
    shards: list[State] = [{}]
    size = 0
    for name in names:
        for piece in _pieces(name, state[name]):
            if size >= SHARD_BYTES:
                shards.append({})
                size = 0
            shards[-1][piece] = state[name][rows_in(piece)]
            size += shards[-1][piece].nbytes
    sharded = set(names)
    return shards, {name: value for name, value in state.items() if name not in sharded}


def parameter_of(piece: str) -> str:
    """The name of the parameter that a piece belongs to. A whole tensor's name is returned as it is."""
    return _ROWS.sub("", piece)


def rows_in(piece: str) -> slice:
    """The rows of its parameter that a piece has."""
    ((start, stop),) = _ROWS.findall(piece)
    return slice(int(start), int(stop))


def _pieces(name: str, value: Floats32) -> Iterator[str]:
    rows = max(1, SHARD_BYTES * len(value) // max(1, value.nbytes))
    for start in range(0, max(1, len(value)), rows):
        yield f"{name}[{start}:{start + rows}]"
