"""Compares a script's frozen parameters with the drafted ones, up to rounding.

A script may compute them, as PiSSA does when it subtracts the adapter from the base weights. The last digits then
depend on the CPU and the number of threads, and so does their digest. So the draft also records a sketch of each: its
norm, and four sums of its values with random signs. Two tensors' sums differ by about the norm of their difference.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict
from typing import Final

import numpy as np
import torch
from blake3 import blake3

from node.learning.program.modules import bytes_of
from node.learning.script.sketches import Sketch

TENSORS_MAX: Final = 1_000
"""The sketches of more would take too much of a program's size limit."""
_VALUES_MIN: Final = 64
"""A sketch would reveal the values of a smaller tensor, so that one must be identical."""
_SUMS: Final = 4
_BLOCK_VALUES: Final = 1 << 18


def encode_sketches(frozen: Mapping[str, torch.Tensor]) -> bytes:
    """The content of `FROZEN_FILE`, with a line for each tensor. Empty if there are none, or too many."""
    if not 0 < len(frozen) <= TENSORS_MAX:
        return b""
    lines = [f"{json.dumps(name)}: {json.dumps(asdict(_sketch(value)))}" for name, value in frozen.items()]
    return ("{\n" + ",\n".join(lines) + "\n}").encode()


def _sketch(parameter: torch.Tensor) -> Sketch:
    value = parameter.detach().as_subclass(torch.Tensor)
    identity = f"{value.dtype}{list(value.shape)}".removeprefix("torch.")
    if value.is_floating_point() and value.numel() >= _VALUES_MIN:
        totals = _norm_and_sums(value.reshape(-1))
        if np.isfinite(totals).all():
            # The last digits would change the program's digest from one draft to the next.
            norm, *sums = (float(f"{total:.7g}") for total in totals)
            return Sketch(identity, norm, tuple(sums))
    return Sketch(f"{identity} {blake3(bytes_of(value)).hexdigest(16)}")


def _norm_and_sums(values: torch.Tensor) -> list[float]:
    signs = _signs(b"values", min(len(values), _BLOCK_VALUES))
    squares = 0.0
    sums = torch.zeros(_SUMS, dtype=torch.float64, device="cpu")
    for start in range(0, len(values), _BLOCK_VALUES):
        block = values[start : start + _BLOCK_VALUES].cpu().double()
        squares += float(block @ block)
        # Each block has signs of its own, or swapping two would go unnoticed.
        sums += _signs(b"block %d" % start, 1)[:, 0] * (signs[:, : len(block)] @ block)
    return [squares**0.5, *sums.tolist()]


def _signs(label: bytes, count: int) -> torch.Tensor:
    """Values of ±1 with the shape (sums, count). Unlike a library's generator, a hash is the same in every version."""
    random = np.frombuffer(hashlib.shake_128(label).digest(count), np.uint8)
    bits = np.unpackbits(random[None], axis=0, count=_SUMS)
    return torch.from_numpy(2.0 * bits - 1.0)
