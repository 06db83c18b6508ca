"""The narrow leaves of a secure job: 16-bit values that are summed modulo 2^16, and a checksum modulo 2^32.

Every 16-bit number is a possible sum, so no range check can notice a wrong mask. The checksum does. It is linear in the
values, and honest values never wrap. So the sum of the checksums follows from the sum of the values, and adds nothing
to what that reveals.
"""

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.core.averaging.sum.integers import Buffer, Int32s
from node.core.averaging.sum.shares import UnmaskError

RING_MAX: Final = (1 << 15) - 1
"""No sum may exceed this in magnitude."""

RingLeaves = NDArray[np.void]


def ring_leaves(packed: Buffer, leaf: int) -> RingLeaves:
    """View bytes as leaves of `leaf` values."""
    return np.frombuffer(packed, np.dtype([("values", "<i2", (leaf,)), ("checksum", "<i4")]))


def pack_ring(values: Int32s, leaf: int, out: memoryview) -> RingLeaves:
    """Write whole leaves to `out`, and return a view of them."""
    assert max(-int(values.min()), int(values.max())) <= RING_MAX, "the contribution must be scaled to 16 bits"
    leaves, rows = ring_leaves(out, leaf), values.reshape(-1, leaf)
    leaves["values"], leaves["checksum"] = rows, _checksums(rows)
    return leaves


def unpack_ring(leaves: RingLeaves) -> Int32s:
    """The values of unmasked leaves. Raises `UnmaskError` unless they match their checksums."""
    rows = leaves["values"].astype(np.int32)
    if (_checksums(rows) != leaves["checksum"]).any():
        raise UnmaskError("the unmasked sum fails its checksum: a participant sent a wrong mask, update or sum")
    return rows.reshape(-1)


def add_ring(total: RingLeaves, leaves: RingLeaves, operation: Any = np.add) -> None:
    """Add `leaves` to `total`, or subtract them with `np.subtract`. Each field wraps at its own width."""
    for field in ("values", "checksum"):
        operation(total[field], leaves[field], out=total[field])


def _checksums(rows: Int32s) -> Int32s:
    """The factors are odd, so an error in one value always shows, and distinct, so that opposite errors do too."""
    checksums: Int32s = np.einsum("ij,j->i", rows, np.arange(1, 2 * rows.shape[1], 2, dtype=np.int32))
    return checksums
