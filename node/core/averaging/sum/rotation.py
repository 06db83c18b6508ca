"""The narrow leaves of a secure job: rotated, masked at 32 bits, and rounded to their top 12 or 16 bits.

For each leaf, a member:

1. multiplies its weighted steps by public signs, and applies a Hadamard transform. The sum is then nearly Gaussian, so
   its range depends on its root mean square (RMS), and not on its peak;
2. multiplies by a public *gain*, so that ±2^31 is 128 times the RMS that the leaf's *level* expects of the sum;
3. adds the 32-bit masks of a full-width round, and only then rounds to the top bits. The masks' low bits dither that
   rounding, so its error is uniform, and independent of the member's values.

Nothing is clipped. A member's own values may wrap, because only the sum must fit. Every word is a possible sum, so two
linear checksums modulo 2^64 replace the range check. Each has masks of its own:

- One covers the rounded values before they wrap. If the sum's differs by a multiple of 2^32, the leaf has wrapped, and
  counts as zero. Any other difference means a wrong mask, update or sum.
- One covers the steps. If the sum's is zero, nobody has changed the leaf, and it gets no rounding noise.

docs/internals/secure-aggregation.md has the argument that this reveals no more than a full-width sum.
"""

import hashlib
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.core.averaging.sum.checksums import CHECKSUM_FACTORS, checksums, has_wrapped
from node.core.averaging.sum.integers import Buffer, Int32s
from node.core.averaging.sum.layout import Block, Layout
from node.core.averaging.sum.masks import Masker, Unmasker
from node.ledger.contracts.training.leaves import LEAF_VALUES_MAX

LEVELS_PER_OCTAVE: Final = 8
LEVEL_MAX: Final = 31 * LEVELS_PER_OCTAVE
"""A level L from 1 to this expects an RMS of 2^(L/8) weighted steps. No sum of honest updates has more."""
_MANTISSAS: Final = np.array([256, 279, 304, 332, 362, 395, 431, 470])
"""2^(k/8) in units of 2^-8. A table gives the same bits on every CPU, which a power function does not."""
_MANTISSA_BITS: Final = 8
_EXPECTED_BITS: Final = 24
"""The gain scales the expected RMS to 2^24."""
_SIGNS: Final = np.frombuffer(hashlib.shake_256(b"lepton/rotation/signs").digest(LEAF_VALUES_MAX), np.int8) >> 7 | 1

_Leaves = NDArray[np.void]
_Tops = NDArray[np.uint16]
"""One row for each leaf. The bits that were not sent are zero."""


def level_rms(levels: NDArray[np.int64]) -> NDArray[np.float64]:
    """The RMS that each level expects, in weighted steps."""
    mantissas, exponents = _powers(levels)
    return np.ldexp(mantissas.astype(np.float64), exponents)


def rounding_variance(levels: NDArray[np.int64], bits: int) -> NDArray[np.float64]:
    """The variance that one member's rounding adds to each value of a sum, in weighted steps."""
    unit = np.ldexp(level_rms(levels), 32 - bits - _EXPECTED_BITS)
    return unit * unit / 12


def pack_rotated(layout: Layout, block: Block, steps: Int32s, masker: Masker, out: memoryview) -> None:
    """Write a member's masked leaves to `out`."""
    rows = steps.reshape(-1, layout.leaf)
    masks = np.zeros(steps.size, np.int32)
    masker.mask(masks, layout.mask_offset(block.start))
    mantissas, exponents = _gains(layout, block)
    tops, sent = kernels.rotate(
        rows,
        masks,
        signs=_SIGNS[: layout.leaf],
        factors=CHECKSUM_FACTORS[: layout.leaf],
        mantissas=mantissas,
        exponents=exponents,
        bits=layout.aggregation.bits,
    )
    both = np.stack([sent, checksums(rows)], axis=1)
    masker.mask_checksums(both, block.start)
    _write(_leaves(layout, out), tops, both)


def sum_rotated(layout: Layout, inputs: Sequence[Buffer], out: memoryview) -> None:
    """Write the sum of masked leaves to `out`. Any bytes are valid, and each field wraps at its own width."""
    tops, both = _read(_leaves(layout, inputs[0]))
    for packed in inputs[1:]:
        more_tops, more = _read(_leaves(layout, packed))
        tops += more_tops
        both += more
    _write(_leaves(layout, out), tops, both)


def unpack_rotated(
    layout: Layout, block: Block, packed: Buffer, unmasker: Unmasker
) -> tuple[Int32s, NDArray[np.bool_]]:
    """A block of the sum in weighted steps, and which of its leaves have wrapped. Raises `UnmaskError`."""
    tops, both = _read(_leaves(layout, packed))
    unmasker.unmask_checksums(both, block.start)
    sent, of_steps = both.T
    words = np.left_shift(tops, 16, dtype=np.int32)
    unmasker.remove_masks(words.reshape(-1), layout.mask_offset(block.start))
    wrapped = has_wrapped(sent, words, bits=32)
    mantissas, exponents = _gains(layout, block)
    # The transform is its own inverse, except for a factor of the leaf's size.
    scales = 1 / np.ldexp(mantissas.astype(np.float64) * layout.leaf, exponents)
    scales[wrapped | (of_steps == 0)] = 0
    # A malicious contributor can fill the words, which hold more than any honest sum.
    steps = kernels.unrotate(words, signs=_SIGNS[: layout.leaf], scales=scales, limit=unmasker.limit)
    return steps, wrapped


def _gains(layout: Layout, block: Block) -> tuple[Int32s, Int32s]:
    """Each leaf's gain, 2^24 / (RMS * sqrt(leaf)), as mantissa * 2^exponent. The transform multiplies by that root."""
    levels = np.frombuffer(layout.levels[block.start : block.stop], np.uint8).astype(np.int64)
    root = LEVELS_PER_OCTAVE * (layout.leaf.bit_length() - 1) // 2
    return _powers(LEVELS_PER_OCTAVE * _EXPECTED_BITS - levels - root)


def _powers(eighths: NDArray[np.int64]) -> tuple[Int32s, Int32s]:
    """2^(eighths / 8), as mantissa * 2^exponent."""
    octaves, rest = np.divmod(eighths, LEVELS_PER_OCTAVE)
    return _MANTISSAS[rest].astype(np.int32), (octaves - _MANTISSA_BITS).astype(np.int32)


def _leaves(layout: Layout, packed: Buffer) -> _Leaves:
    """A leaf has the top byte of each value, then their other bits, and then the checksums."""
    low_bytes = layout.leaf * (layout.aggregation.bits - 8) // 8
    fields = [("high", "u1", (layout.leaf,)), ("low", "u1", (low_bytes,)), ("checksums", "<i8", (2,))]
    return np.frombuffer(packed, np.dtype(fields))


def _write(leaves: _Leaves, tops: _Tops, both: NDArray[np.int64]) -> None:
    """At 12 bits, a low byte has four bits of a value in the leaf's first half, and four of one in its second."""
    low = tops.astype(np.uint8)
    if leaves["low"].shape != low.shape:
        first, second = np.hsplit(low, 2)
        low = np.bitwise_or(first, second >> 4, dtype=np.uint8)
    leaves["high"] = tops >> 8
    leaves["low"] = low
    leaves["checksums"] = both


def _read(leaves: _Leaves) -> tuple[_Tops, NDArray[np.int64]]:
    """Invert `_write`, into new arrays."""
    low = leaves["low"]
    if low.shape != leaves["high"].shape:
        low = np.hstack([low & 0xF0, low << 4])
    tops = np.left_shift(leaves["high"], 8, dtype=np.uint16)
    tops |= low
    return tops, leaves["checksums"].copy()
