"""The narrow leaves of a secure job: values that are summed modulo 2^16, and a checksum modulo 2^64.

Every 16-bit number is a possible sum, so no range check can notice a wrong mask or a sum that has wrapped. The checksum
does. It is linear in the values before they wrap, so the checksums' sum depends on nothing but the values' sum.
"""

import hashlib
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.core.averaging.sum.integers import Buffer, Int32s
from node.core.averaging.sum.shares import UnmaskError
from node.ledger.contracts.training.leaves import LEAF_VALUES_MAX

RING_MAX: Final = (1 << 15) - 1
"""A sum of larger magnitude may wrap."""
_FACTORS: Final = np.frombuffer(hashlib.shake_256(b"lepton/ring/checksum").digest(8 * LEAF_VALUES_MAX), "<i8") | 1
"""Odd, so that an error in one value always shows, and pseudorandom, so that several don't cancel."""

RingLeaves = NDArray[np.void]


def ring_leaves(packed: Buffer, leaf: int) -> RingLeaves:
    """View bytes as leaves of `leaf` values."""
    return np.frombuffer(packed, np.dtype([("values", "<i2", (leaf,)), ("checksum", "<i8")]))


def pack_ring(values: Int32s, leaf: int, out: memoryview) -> RingLeaves:
    """Write whole leaves to `out`, and return a view of them."""
    leaves, rows = ring_leaves(out, leaf), values.reshape(-1, leaf)
    leaves["values"], leaves["checksum"] = rows.astype(np.int16), _checksums(rows)
    return leaves


def unpack_ring(leaves: RingLeaves) -> tuple[Int32s, NDArray[np.bool_]]:
    """The values of unmasked leaves, and whether any has wrapped in each leaf.

    Wrapping changes a checksum by a multiple of 2^16. Raises `UnmaskError` for any other difference.
    """
    rows = leaves["values"].astype(np.int32)
    differences = leaves["checksum"] - _checksums(rows)
    if differences.astype(np.int16).any():
        raise UnmaskError("the unmasked sum fails its checksum: a participant sent a wrong mask, update or sum")
    return rows.reshape(-1), differences != 0


def add_ring(total: RingLeaves, leaves: RingLeaves, operation: Any = np.add) -> None:
    """Add `leaves` to `total`, or subtract them with `np.subtract`. Each field wraps at its own width."""
    for field in ("values", "checksum"):
        operation(total[field], leaves[field], out=total[field])


def _checksums(rows: Int32s) -> NDArray[np.int64]:
    return kernels.checksums(rows, _FACTORS[: rows.shape[1]])
