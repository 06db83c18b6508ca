"""Encodes flags, counts and real numbers as the all-reduce's signed 22-bit words, whose sums are exact.

| value | words | encoding |
|---|---|---|
| flag | 16 | residues modulo 16: zero if the flag is down, and uniform if it is raised |
| tally | 1 | a residue modulo 1024 |
| count | 2 | 21-bit limbs |
| real | 14 | balanced 21-bit limbs in steps of 2^-147, dithered below the float's last bit |

A sum of uniform residues is uniform, so it doesn't show how many sites raised a flag. The words are not added modulo
anything, so each residue also gets a random multiple of its modulus, which hides the carries.
"""

import hashlib
from typing import Final

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import Blocked, Rule

WORD_BITS: Final = 22
LIMB_BITS: Final = 21
FLAG_WORDS: Final = 16
FLAG_MODULUS: Final = 16
"""A raised flag sums to zero with probability 16^-16."""
TALLY_MODULUS: Final = 1024
COUNT_WORDS: Final = 2
COUNT_MAX: Final = (1 << COUNT_WORDS * LIMB_BITS) - 1
REAL_WORDS: Final = 14
FRACTION_BITS: Final = 147
REAL_MAX: Final = 2.0**145
"""About 4e43."""
REAL_PRECISE_MIN: Final = 2.0**-107
"""About 6e-33. A smaller total has fewer than 40 correct bits. A site's value is never rounded to zero."""

Words = NDArray[np.int64]


class Noise:
    """A stream of secret random integers."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._draws = 0

    def below(self, limit: int, size: int) -> Words:
        """Uniform integers from 0 to `limit` - 1. The limit is a power of two, at most 2^32."""
        self._draws += 1
        stream = hashlib.shake_128(self._draws.to_bytes(4, "big") + self._secret).digest(4 * size)
        return np.frombuffer(stream, "<u4").astype(np.int64) & limit - 1


def encode_flags(flags: ArrayLike, noise: Noise) -> Words:
    """The words of flags whose sum shows only whether any site raised each."""
    raised = np.repeat(np.asarray(flags, np.bool_).ravel(), FLAG_WORDS)
    return _hide_carries(raised * noise.below(FLAG_MODULUS, raised.size), FLAG_MODULUS, noise)


def decode_flags(words: Words) -> NDArray[np.bool_]:
    """Whether any site raised each flag."""
    return np.asarray((words.reshape(-1, FLAG_WORDS) % FLAG_MODULUS).any(axis=1))


def encode_tally(vote: bool | None, noise: Noise) -> Words:
    """The word of a site's vote. With None, the site makes the total uniformly random."""
    residue = noise.below(TALLY_MODULUS, 1) if vote is None else np.array([vote], np.int64)
    return _hide_carries(residue, TALLY_MODULUS, noise)


def decode_tally(word: int) -> int:
    """The number of votes."""
    return word % TALLY_MODULUS


def encode_counts(counts: ArrayLike) -> Words:
    """The words of non-negative integers. Raises `Blocked` for anything else."""
    values = np.asarray(counts, np.float64).ravel()
    if not ((values >= 0) & (values <= COUNT_MAX) & (values == np.rint(values))).all():
        raise Blocked(Rule.DOMAIN, f"A count is not an integer from 0 to {COUNT_MAX}.")
    high, low = np.divmod(values.astype(np.int64), 1 << LIMB_BITS)
    return np.concatenate([low, high])


def decode_counts(words: Words) -> Words:
    """The totals, which are negative only if a site is dishonest."""
    low, high = words.reshape(COUNT_WORDS, -1)
    return np.asarray(low + (high << LIMB_BITS))


def encode_reals(reals: ArrayLike, noise: Noise | None) -> Words:
    """The words of real numbers. Raises `Blocked` for NaN, and for magnitudes above `REAL_MAX`.

    The dither fills the bits below each float's last one, and changes it by about half of that bit at most. If they
    were zero, the low bits of a total would belong to the site with the smallest value alone.
    """
    values = np.asarray(reals, np.float64).ravel()
    if not (np.abs(values) <= REAL_MAX).all():
        raise Blocked(
            Rule.DOMAIN, f"A sum is undefined or above {REAL_MAX:.0e}. Use larger units, a logarithm or a lower power."
        )
    rest = np.ldexp(values, FRACTION_BITS)
    rest = np.copysign(np.maximum(np.abs(rest), values != 0), rest)
    empty_bits = np.frexp(rest)[1].astype(np.int64) - 53
    limbs = np.empty((REAL_WORDS, values.size), np.int64)
    for at in reversed(range(REAL_WORDS)):
        limb = np.rint(np.ldexp(rest, -LIMB_BITS * at))
        rest -= np.ldexp(limb, LIMB_BITS * at)
        limbs[at] = limb
    if noise is not None:
        spans = 1 << np.clip(empty_bits - LIMB_BITS * np.arange(REAL_WORDS)[:, None], 0, LIMB_BITS)
        limbs += noise.below(1 << LIMB_BITS, limbs.size).reshape(limbs.shape) & spans - 1
        # Subtract half of the last bit, which centres the dither.
        dithered = np.flatnonzero(empty_bits > 0)
        limb_at, bit_at = np.divmod(empty_bits[dithered] - 1, LIMB_BITS)
        limbs[limb_at, dithered] -= 1 << bit_at
    for at in range(REAL_WORDS - 1):
        carry = (limbs[at] + (1 << LIMB_BITS - 1)) >> LIMB_BITS
        limbs[at] -= carry << LIMB_BITS
        limbs[at + 1] += carry
    return limbs.ravel()


def decode_reals(words: Words) -> NDArray[np.float64]:
    """The totals, correctly rounded. They are finite for any words."""
    limbs = words.reshape(REAL_WORDS, -1).astype(object)
    totals = sum(limb << LIMB_BITS * at for at, limb in enumerate(limbs))
    return np.ldexp(np.asarray(totals).astype(np.float64), -FRACTION_BITS)


def _hide_carries(residues: Words, modulus: int, noise: Noise) -> Words:
    return residues + modulus * noise.below((1 << WORD_BITS) // modulus, residues.size) - (1 << WORD_BITS - 1)
