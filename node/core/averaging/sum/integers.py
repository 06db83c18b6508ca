"""Fixed-point values and their byte encodings.

An update consists of 22-bit integers, so a weighted sum is exact in any order. All bytes decode to values within
these bounds, so no leaf can make a sum overflow.
"""

import numpy as np
from numpy.typing import NDArray

from node.base.ml.kernels import pack24 as pack24
from node.base.ml.kernels import unpack24 as unpack24

VALUE_BITS = 22
VALUE_MIN = -(1 << VALUE_BITS - 1)
VALUE_MAX = (1 << VALUE_BITS - 1) - 1
SUM_BITS = 31

Int32s = NDArray[np.int32]
Buffer = bytes | memoryview


class RuleError(ValueError):
    """A vector has the wrong size, or values that cannot be quantized or aggregated."""


def allocate(size: int) -> memoryview:
    """Uninitialized memory. Unlike `bytearray`, NumPy asks for huge pages, which avoids most page faults."""
    return np.empty(size, np.uint8).data


def pack_narrow(
    values: Int32s, leaf: int, bits: int, narrow_bits: int, out: memoryview, *, toward_zero: bool = False
) -> None:
    """Write whole leaves of `bits`-bit values to `out`: for each a shift, then `value / 2^shift`, all in `narrow_bits`.

    Each leaf gets the smallest shift that its values fit. Rounding is half to even, and the same on every machine.
    """
    rows, packed = values.reshape(-1, leaf), np.frombuffer(out, f"<i{narrow_bits // 8}").reshape(-1, 1 + leaf)
    peaks, most = np.maximum(rows.max(axis=1), -rows.min(axis=1)).tolist(), (1 << narrow_bits - 1) - 1
    shifts = [min(max(peak.bit_length() - narrow_bits + 1, 0), bits - narrow_bits) for peak in peaks]
    scaled = rows.astype(np.float32)
    scaled *= np.array([[1 / (1 << shift)] for shift in shifts], np.float32)
    (np.trunc if toward_zero else np.rint)(scaled, out=scaled)
    if any(peak > most << shift for peak, shift in zip(peaks, shifts, strict=True)):
        np.clip(scaled, -most, most, out=scaled)
    packed[:, 0], packed[:, 1:] = shifts, scaled


def unpack_narrow(packed: Buffer, leaf: int, bits: int, narrow_bits: int) -> Int32s:
    """Invert `pack_narrow`, except for its rounding. A shift beyond `bits` counts as the largest that fits them."""
    rows = np.frombuffer(packed, f"<i{narrow_bits // 8}").reshape(-1, 1 + leaf)
    values = rows[:, 1:].astype(np.int32)
    values <<= np.minimum(rows[:, :1].view(f"<u{narrow_bits // 8}"), bits - narrow_bits).astype(np.int32)
    return values.reshape(-1)
