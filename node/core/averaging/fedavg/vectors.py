"""A model as one flat float32 vector, and clipping of its change."""

import math

import numpy as np

from node.base.ml.vectors import Float32s, LazyVector, Vector
from node.core.averaging.sum.integers import Buffer, RuleError

NOT_FINITE = "training produced values that are not finite: lower the learning rate or check the data"


def flat(parameters: Buffer) -> Float32s:
    """View little-endian float32 bytes as a vector. Raises `RuleError` if they are truncated."""
    if len(parameters) % 4:
        raise RuleError(f"invalid float32 vector: its size in bytes, {len(parameters)}, is not a multiple of 4")
    return np.frombuffer(parameters, dtype="<f4")


def change_norm(base: Float32s, new: Vector) -> float:
    """The L2 norm of `new - base`, to about five digits. That is several times faster than `limit_norm`."""
    squares = 0.0
    with np.errstate(over="ignore", invalid="ignore"):
        for at in _blocks(base.size):
            change = new[at] - base[at]
            squares += float(np.einsum("i,i", change, change))
    return math.sqrt(squares)


def limit_norm(base: Float32s, new: Vector, norm_max: float) -> tuple[Vector, float]:
    """Clip the update's L2 norm to `norm_max`. Returns the new parameters and the norm before clipping.

    Raises `RuleError` if the vectors differ in length or the norm is not finite.
    """
    if base.shape != (new.size,):
        raise RuleError(f"size mismatch: the update has {new.size} values, the model has {base.size}")
    blocks = _blocks(base.size)
    with np.errstate(invalid="ignore"):
        norm = math.sqrt(sum(np.square(np.subtract(new[at], base[at], dtype=np.float64)).sum() for at in blocks))
    if not math.isfinite(norm):
        raise RuleError(NOT_FINITE)
    if norm <= norm_max:
        return new, norm

    def clip(start: int, stop: int) -> Float32s:
        before = base[start:stop]
        change = np.subtract(new[start:stop], before, dtype=np.float64) * (norm_max / norm)
        limited: Float32s = (before + change).astype(np.float32)
        # Round toward the base. Where parameters are large, rounding to the nearest float32 could double the norm.
        is_longer = np.abs(np.subtract(limited, before, dtype=np.float64)) > np.abs(change)
        np.nextafter(limited, before, out=limited, where=is_longer)
        return limited

    return LazyVector(base.size, clip), norm


def _blocks(size: int) -> list[slice]:
    return [slice(start, start + (1 << 16)) for start in range(0, size, 1 << 16)]
