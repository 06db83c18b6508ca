"""A model as one flat float32 vector, and clipping of its change."""

import math

import numpy as np
from numpy.typing import NDArray

from node.core.averaging.sum.integers import Buffer, RuleError

NOT_FINITE = "training produced values that are not finite: lower the learning rate or check the data"

Float32s = NDArray[np.float32]


def flat(parameters: Buffer) -> Float32s:
    """View little-endian float32 bytes as a vector. Raises `RuleError` if they are truncated."""
    if len(parameters) % 4:
        raise RuleError(f"invalid float32 vector: its size in bytes, {len(parameters)}, is not a multiple of 4")
    return np.frombuffer(parameters, dtype="<f4")


def limit_norm(base: Float32s, new: Float32s, norm_max: float) -> tuple[Float32s, float]:
    """Clip the update's L2 norm to `norm_max`. Returns the new parameters and the norm before clipping.

    Raises `RuleError` if the vectors differ in length or the norm is not finite.
    """
    if base.shape != new.shape or base.ndim != 1:
        raise RuleError(f"size mismatch: the update has {new.size} values, the model has {base.size}")
    blocks = [slice(start, start + (1 << 16)) for start in range(0, base.size, 1 << 16)]
    with np.errstate(invalid="ignore"):
        norm = math.sqrt(sum(np.square(np.subtract(new[at], base[at], dtype=np.float64)).sum() for at in blocks))
    if not math.isfinite(norm):
        raise RuleError(NOT_FINITE)
    if norm <= norm_max:
        return new, norm
    limited = np.empty_like(new)
    for at in blocks:
        change = np.subtract(new[at], base[at], dtype=np.float64) * (norm_max / norm)
        limited[at] = base[at] + change
        # Round toward the base. Where parameters are large, rounding to the nearest float32 could double the norm.
        is_longer = np.abs(np.subtract(limited[at], base[at], dtype=np.float64)) > np.abs(change)
        np.nextafter(limited[at], base[at], out=limited[at], where=is_longer)
    return limited, norm
