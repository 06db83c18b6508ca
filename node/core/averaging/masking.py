"""Double masking: hides each update so that only the sum of all contributors' updates can be computed.

Modulo 2^32, a member adds to its weighted, quantized update the keystream of its self seed, and adds or subtracts the
keystream of each pairwise seed. Pairwise masks among contributors cancel in the sum. The remaining masks are removed
with seeds that `shares` reconstructs. All methods work on one block of a vector, so no whole vector is ever copied.

Bonawitz et al., "Practical Secure Aggregation for Privacy-Preserving Machine Learning", CCS 2017.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

from node.base.types import OrgId
from node.core.averaging.integers import NOT_FINITE, VALUE_BITS, Float32s, Int32s, RuleError
from node.core.averaging.moments import Moments
from node.core.averaging.shares import SecureRound, Seeds, UnmaskError

STEPS_MAX: Final = 1 << VALUE_BITS - 1
"""No value of an update exceeds this many steps of the round's scale, before it is weighted."""
_AES_BLOCK_BYTES: Final = 16
_PIECE_VALUES: Final = 1 << 15
"""Values masked at a time. They stay in the CPU cache while all masks are added."""
_ZEROS: Final = memoryview(bytes(4 * _PIECE_VALUES))
_FLOAT32_EXPONENT_BITS: Final = 0x7F80_0000
_FLOAT32_EPSILON: Final = np.float32(2.0**-23)


class Masker:
    """Quantizes and masks one member's update. Not thread-safe."""

    def __init__(
        self,
        round_: SecureRound,
        org: OrgId,
        seeds: Seeds,
        seed: bytes,
        *,
        weight: int,
        exponent: int,
        max_update: float,
    ) -> None:
        """`seed` is the update's secret. Values are clipped to `max_update` and scaled by 2^(21 - exponent)."""
        self._masks = _Masks([(seeds[peer], _sign(org, peer)) for peer in round_.participants])
        self._dither = _Keystream(round_.derive(seed, "dither"))
        self._moments_dither = _Keystream(round_.derive(seed, "moments dither"))
        self._weight = weight
        self._step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
        self._limit = min(max_update, STEPS_MAX * self._step)

    def quantize(self, base: Float32s, new: Float32s, start: int) -> Int32s:
        """Quantize `weight * (new - base)` for the block of the flat model that begins at index `start`.

        A contribution must not be a multiple of its weight, or of the weight times the float32 spacing of `new`.
        Otherwise, reducing a sum of two contributions modulo one of them would reveal the other's small values. So
        each value gets uniform dither, as wide as the coarser of the two grids. Unchanged values stay exactly zero.

        Raises `RuleError` if a value is not finite.
        """
        with np.errstate(over="ignore", invalid="ignore"):
            change = new - base
        # NaN propagates to both the minimum and the maximum.
        peak = max(-float(change.min()), float(change.max()))
        if not math.isfinite(peak):
            raise RuleError(NOT_FINITE)
        width = _spacing(new)
        np.maximum(width, np.float32(self._step), out=width)
        width *= change != 0
        dither = self._dither.read(2 * start, 2 * new.size).view("<i2").astype(np.float32)
        dither += np.float32(0.5)
        dither *= np.float32(2.0**-16)
        dither *= width
        steps = np.add(change, dither, dtype=np.float64)
        if peak + float(width.max()) > self._limit:
            np.clip(steps, -self._limit, self._limit, out=steps)
        steps *= self._weight / self._step
        values: Int32s = np.rint(steps, out=steps).astype(np.int32)
        return values

    def moments(self, moments: Moments, new: Float32s) -> Int32s:
        """Encode the weighted BatchNorm moments, which `max_update` does not limit. They must `fit`."""
        channels = moments.positions.size // 2
        words = self._moments_dither.read(0, 3 * 8 * channels).view("<i8").reshape(3, channels)
        return moments.encode_weighted(new, self._weight, words * 2.0**-64)

    def mask(self, values: Int32s, offset: int) -> None:
        """Mask a block in place. `offset` is its position in the update's leaves, in values."""
        self._masks.add_to(values, offset)


class Unmasker:
    """Removes the remaining masks from the sum of the contributors' masked updates. Not thread-safe."""

    def __init__(self, seeds: Mapping[OrgId, Seeds], weight: int) -> None:
        """`seeds` are each contributor's revealed seeds, and `weight` is the contributors' total weight."""
        self._masks = _Masks(
            [(seed, -_sign(dealer, peer)) for dealer, revealed in seeds.items() for peer, seed in revealed.items()]
        )
        self._limit = STEPS_MAX * weight

    def unmask(self, masked: Int32s, offset: int) -> Int32s:
        """Return a block of the weighted sum. `offset` is its position in the leaves, in values.

        Raises `UnmaskError` if honest updates cannot have this sum. A wrong mask fails this check for at least half
        of all values. A malicious contributor that stays within the range is not detected.
        """
        values = masked.astype(np.int32)
        self._masks.add_to(values, offset)
        if values.size and max(-int(values.min()), int(values.max())) > self._limit:
            raise UnmaskError("the unmasked sum is out of range: a participant sent a wrong mask, update or sum")
        return values


class _Keystream:
    """The AES-256-CTR keystream of a seed, readable at any position. The seed must be used for nothing else."""

    def __init__(self, seed: bytes) -> None:
        self._key = algorithms.AES256(seed)
        self._seek(0)

    def read(self, position: int, size: int, buffer: NDArray[np.uint8] | None = None) -> NDArray[np.uint8]:
        """`size` bytes from `position` on. A `buffer` must have room for an additional AES block."""
        if position != self._position:
            self._seek(position)
        if buffer is None:
            buffer = np.empty(size + _AES_BLOCK_BYTES, np.uint8)
        for at in range(0, size, len(_ZEROS)):
            self._cipher.update_into(_ZEROS[: size - at], buffer.data[at:])
        self._position += size
        return buffer[:size]

    def _seek(self, position: int) -> None:
        counter, skipped = divmod(position, _AES_BLOCK_BYTES)
        self._cipher = Cipher(self._key, modes.CTR(counter.to_bytes(_AES_BLOCK_BYTES, "big"))).encryptor()
        self._cipher.update(_ZEROS[:skipped])
        self._position = position


class _Masks:
    """A signed sum of keystreams, read as little-endian int32."""

    def __init__(self, signed_seeds: Sequence[tuple[bytes, int]]) -> None:
        self._streams = [(_Keystream(seed), np.add if sign > 0 else np.subtract) for seed, sign in signed_seeds]
        self._buffer = np.empty(len(_ZEROS) + _AES_BLOCK_BYTES, np.uint8)

    def add_to(self, values: Int32s, offset: int) -> None:
        assert values.ndim == 1
        for at in range(0, values.size, _PIECE_VALUES):
            piece = values[at : at + _PIECE_VALUES]
            for stream, apply in self._streams:
                apply(piece, stream.read(4 * (offset + at), piece.nbytes, self._buffer).view("<i4"), out=piece)


def _sign(org: OrgId, peer: OrgId) -> int:
    """The two members of a pair use opposite signs. The self mask is added."""
    return 1 if peer >= org else -1


def _spacing(values: Float32s) -> Float32s:
    """The distance to the next float32 of larger magnitude. `np.spacing` is ten times slower."""
    powers = (values.view(np.int32) & _FLOAT32_EXPONENT_BITS).view(np.float32)
    powers *= _FLOAT32_EPSILON
    return powers
