"""Encodes integers and real numbers as the all-reduce's signed 22-bit words, so that pooled sums are exact."""

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml.ports import LearnerError

LIMB_BITS: Final = 21
INTEGER_WORDS: Final = 2
INTEGER_LIMIT: Final = 1 << INTEGER_WORDS * LIMB_BITS
"""The magnitude of every integer, at a member and pooled, must be less than this."""
REAL_WORDS: Final = 32
FRACTION_BITS: Final = 336
"""A real is a multiple of 2^-336 below 2^336, which covers the square of any float32."""
MANTISSA_BITS: Final = 36
BLOCK_ROWS: Final = 1 << 14
"""The float64 sum of this many mantissas is exact, and a block's temporary arrays fit the CPU's cache."""

_LIMB_MASK: Final = (1 << LIMB_BITS) - 1
_EXPONENT_MIN: Final = MANTISSA_BITS - FRACTION_BITS

Floats = NDArray[np.float64]
Integers = NDArray[np.int64]
Words = NDArray[np.int32]


def require_possible(condition: bool | np.bool_, problem: str) -> None:
    """Reject a total that honest members cannot produce."""
    if not condition:
        raise LearnerError(
            f"The members' sum is impossible: {problem}. A participant sent wrong values, or its data changed during "
            "the job. Check the participants, and propose the job again."
        )


def encode_integers(values: Integers) -> Words:
    """Return each value's low limb and high limb. Raises `LearnerError` rather than wrap around."""
    flat = values.reshape(-1)
    require_range(flat.min(initial=0) > -INTEGER_LIMIT and flat.max(initial=0) < INTEGER_LIMIT)
    words = np.empty((flat.size, INTEGER_WORDS), np.int32)
    words[:, 0], words[:, 1] = flat & _LIMB_MASK, flat >> LIMB_BITS
    return words.reshape(-1)


def exact_sum(values: Floats) -> int:
    """Return the sum in units of 2^-FRACTION_BITS, whatever the order. Each value is rounded to `MANTISSA_BITS`."""
    total = 0
    for start in range(0, len(values), BLOCK_ROWS):
        mantissas, exponents = np.frexp(values[start : start + BLOCK_ROWS])
        mantissas *= 2.0**MANTISSA_BITS
        # Position 0 collects the values that are too small to count.
        positions = np.maximum(exponents - (_EXPONENT_MIN - 1), 0)
        sums = np.bincount(positions, np.rint(mantissas, out=mantissas))[1:]
        require_range(np.isfinite(sums).all())
        total += sum(int(sums[shift]) << shift for shift in np.flatnonzero(sums).tolist())
    return total


def encode_reals(sums: Sequence[int]) -> Words:
    """Return the limbs of results of `exact_sum`. Only the last limb of each has a sign."""
    words = []
    for value in sums:
        require_range(value.bit_length() <= REAL_WORDS * LIMB_BITS)
        words += [value >> LIMB_BITS * at & _LIMB_MASK for at in range(REAL_WORDS - 1)]
        words.append(value >> LIMB_BITS * (REAL_WORDS - 1))
    return np.array(words, np.int32)


class Total:
    """Reads the untrusted sum of the members' words from front to back."""

    def __init__(self, words: NDArray[np.integer]) -> None:
        self._rest = words

    def integers(self, count: int) -> Integers:
        """The next integers."""
        words = self._take(count * INTEGER_WORDS)
        values = words[1::INTEGER_WORDS].astype(np.int64)
        values <<= LIMB_BITS
        values += words[::INTEGER_WORDS]
        is_bounded = values.min(initial=0) > -INTEGER_LIMIT and values.max(initial=0) < INTEGER_LIMIT
        require_possible(is_bounded, "a value is too large")
        return values

    def counts(self, count: int) -> Integers:
        """The next integers, none of which may be negative."""
        values = self.integers(count)
        require_possible(values.min(initial=0) >= 0, "a count is negative")
        return values

    def reals(self, count: int) -> list[float]:
        """The next reals, correctly rounded. They are finite for any words."""
        rows = self._take(count * REAL_WORDS).reshape(count, REAL_WORDS).tolist()
        return [math.ldexp(sum(limb << LIMB_BITS * at for at, limb in enumerate(row)), -FRACTION_BITS) for row in rows]

    def require_end(self) -> None:
        """Check that the remaining words are zero."""
        require_possible(not self._rest.any(), "an unused value is not zero")

    def _take(self, count: int) -> NDArray[np.integer]:
        require_possible(count <= len(self._rest), "it is too short")
        words, self._rest = self._rest[:count], self._rest[count:]
        return words


def require_range(condition: bool | np.bool_) -> None:
    """Reject a value of this member that doesn't fit the words."""
    if not condition:
        raise LearnerError(
            "This member's sums exceed the range that the pooled loss allows. Another participant sent wrong values, "
            "or the data changed during the job. Check the participants, and propose the job again."
        )
