"""Double masking: hides each update so that only the sum of all contributors' updates can be computed.

Modulo 2^32, a member adds to its weighted update the keystream of its self seed, and adds or subtracts the
keystream of each pairwise seed. Pairwise masks among contributors cancel in the sum. The remaining masks are removed
with seeds that `shares` reconstructs. All methods work on one block of a vector, so no whole vector is ever copied.
Each byte of an update is masked by the keystream's byte at the same position, also in the 16-bit leaves of `ring`.

Bonawitz et al., "Practical Secure Aggregation for Privacy-Preserving Machine Learning", CCS 2017.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.extras import optional_imports
from node.base.types import OrgId
from node.core.averaging.sum.integers import VALUE_BITS, Int32s
from node.core.averaging.sum.ring import RingLeaves, add_ring, unpack_ring
from node.core.averaging.sum.shares import Seeds, UnmaskError

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

STEPS_MAX: Final = 1 << VALUE_BITS - 1
"""No value of an update exceeds this in magnitude, before it is weighted."""
_AES_BLOCK_BYTES: Final = 16
_PIECE_VALUES: Final = 1 << 17
"""Values masked at a time. They stay in the CPU cache while all masks are added."""
_ZEROS: Final = memoryview(bytes(4 * _PIECE_VALUES))


class Masker:
    """Masks one member's update. Not thread-safe."""

    def __init__(self, org: OrgId, seeds: Seeds) -> None:
        """`seeds` are the member's own: one for each participant."""
        self._masks = _Masks([(seed, _sign(org, peer)) for peer, seed in seeds.items()])

    def mask(self, values: Int32s, offset: int) -> None:
        """Mask a block in place. `offset` is its position in the update's leaves, in units of four bytes."""
        self._masks.add_to(values, offset)

    def mask_ring(self, leaves: RingLeaves, offset: int) -> None:
        """Like `mask`, for narrow leaves."""
        self._masks.add_to_ring(leaves, offset)


class Unmasker:
    """Removes the remaining masks from the sum of the contributors' masked updates. Not thread-safe."""

    def __init__(self, seeds: Mapping[OrgId, Seeds], weight: int) -> None:
        """`seeds` are each contributor's revealed seeds, and `weight` is the contributors' total weight."""
        self._masks = _Masks(
            [(seed, -_sign(dealer, peer)) for dealer, revealed in seeds.items() for peer, seed in revealed.items()]
        )
        self._limit = STEPS_MAX * weight

    def unmask(self, masked: Int32s, offset: int) -> Int32s:
        """Return a block of the weighted sum. `offset` is as in `Masker.mask`.

        Raises `UnmaskError` if honest updates cannot have this sum. A wrong mask fails this check for at least half
        of all values. A malicious contributor that stays within the range is not detected.
        """
        values = masked.astype(np.int32)
        self._masks.add_to(values, offset)
        if values.size and max(-int(values.min()), int(values.max())) > self._limit:
            raise UnmaskError("the unmasked sum is out of range: a participant sent a wrong mask, update or sum")
        return values

    def unmask_ring(self, masked: RingLeaves, offset: int) -> tuple[Int32s, NDArray[np.bool_]]:
        """Like `unmask`, for narrow leaves. Also returns which of them have wrapped."""
        leaves = masked.view(np.uint8).copy().view(masked.dtype)
        self._masks.add_to_ring(leaves, offset)
        return unpack_ring(leaves)


class Keystream:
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
    """A signed sum of keystreams, read as little-endian integers."""

    def __init__(self, signed_seeds: Sequence[tuple[bytes, int]]) -> None:
        self._streams = [(Keystream(seed), np.add if sign > 0 else np.subtract) for seed, sign in signed_seeds]
        self._buffer = np.empty(len(_ZEROS) + _AES_BLOCK_BYTES, np.uint8)

    def add_to(self, values: Int32s, offset: int) -> None:
        assert values.ndim == 1
        for at in range(0, values.size, _PIECE_VALUES):
            piece = values[at : at + _PIECE_VALUES]
            for stream, apply in self._streams:
                apply(piece, stream.read(4 * (offset + at), piece.nbytes, self._buffer).view("<i4"), out=piece)

    def add_to_ring(self, leaves: RingLeaves, offset: int) -> None:
        buffer = np.empty(leaves.nbytes + _AES_BLOCK_BYTES, np.uint8)
        for stream, apply in self._streams:
            add_ring(leaves, stream.read(4 * offset, leaves.nbytes, buffer).view(leaves.dtype), apply)


def _sign(org: OrgId, peer: OrgId) -> int:
    """The two members of a pair use opposite signs. The self mask is added."""
    return 1 if peer >= org else -1
