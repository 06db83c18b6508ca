"""The leaves of `fedavg.sixteen_bits`, which only jobs from before protocol version 7 have.

Their values are summed modulo 2^16, and are followed by a checksum.
"""

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.core.averaging.sum.checksums import checksums, has_wrapped
from node.core.averaging.sum.integers import Buffer, Int32s

RING_MAX: Final = (1 << 15) - 1
"""A sum of larger magnitude may wrap."""

RingLeaves = NDArray[np.void]


def ring_leaves(packed: Buffer, leaf: int) -> RingLeaves:
    """View bytes as leaves of `leaf` values."""
    return np.frombuffer(packed, np.dtype([("values", "<i2", (leaf,)), ("checksum", "<i8")]))


def pack_ring(values: Int32s, leaf: int, out: memoryview) -> RingLeaves:
    """Write whole leaves to `out`, and return a view of them."""
    leaves, rows = ring_leaves(out, leaf), values.reshape(-1, leaf)
    leaves["values"], leaves["checksum"] = rows.astype(np.int16), checksums(rows)
    return leaves


def unpack_ring(leaves: RingLeaves) -> tuple[Int32s, NDArray[np.bool_]]:
    """The values of unmasked leaves, and whether any has wrapped in each leaf. Raises `UnmaskError`."""
    rows = leaves["values"].astype(np.int32)
    return rows.reshape(-1), has_wrapped(leaves["checksum"], rows, bits=16)


def add_ring(total: RingLeaves, leaves: RingLeaves, operation: Any = np.add) -> None:
    """Add `leaves` to `total`, or subtract them with `np.subtract`. Each field wraps at its own width."""
    for field in ("values", "checksum"):
        operation(total[field], leaves[field], out=total[field])
