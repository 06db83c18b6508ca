"""Deterministic parameter initialization for logistic and MLP models.

Values come from SHAKE-256 of the seed, because library random generators are not stable across versions.
"""

import hashlib
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from node.base.buffers.mapped import join_or_map
from node.base.buffers.views import Buffer
from node.learning.spec.models import Logistic
from node.learning.spec.preprocessing import Preprocessing

_BLOCK = 2**18
_TAG = b"lepton initial parameters 1\0"


def initial_parameters(preprocessing: Preprocessing, folder: Path | None = None) -> Buffer:
    """Return the initial parameters as flat little-endian float32. With a `folder`, a large model is a file there.

    Biases and logistic models start at zero. Other weights use He uniform initialization (He et al. 2015, "Delving Deep
    into Rectifiers"), with the bound sqrt(6 / inputs) rounded down to a power of two. Every value is then a 24-bit
    integer times a power of two, which float32 represents exactly.
    """
    return join_or_map(_blocks(preprocessing), 4 * preprocessing.length, folder)


def _blocks(preprocessing: Preprocessing) -> Iterator[bytes]:
    for tensor in preprocessing.layout:
        if isinstance(preprocessing.recipe.model, Logistic) or len(tensor.shape) == 1:
            yield bytes(4 * tensor.length)
            continue
        seed = _TAG + preprocessing.recipe.seed.to_bytes(8, "big") + tensor.name.encode()
        stream = hashlib.shake_256(seed).digest(4 * tensor.length)
        unit = np.float32(2.0 ** (_bound_exponent(tensor.shape[1]) - 23))
        # Convert in blocks to limit temporary memory.
        for start in range(0, tensor.length, _BLOCK):
            integers = np.frombuffer(stream, "<u4", min(_BLOCK, tensor.length - start), 4 * start)
            yield (((integers >> 8).astype(np.int32) - 2**23).astype("<f4") * unit).tobytes()
        del stream, integers


def _bound_exponent(inputs: int) -> int:
    """Return the largest k with 4**k * inputs <= 6, using integer arithmetic."""
    k = 1
    while (4**k * inputs > 6) if k >= 0 else (inputs > 6 * 4**-k):
        k -= 1
    return k
