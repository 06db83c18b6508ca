"""Double masking: hides each update so that only the sum of all contributors' updates can be computed.

The protocol is that of Bonawitz et al., "Practical Secure Aggregation for Privacy-Preserving Machine Learning", CCS
2017. The ledger replaces its key exchange and consistency check, so a secure round needs no extra phase or block.
Below, n is the number of participants and m is the job's `minimum`, at least 3. This module masks and unmasks, and
`shares` has the seeds and their shares.

1. Approve. Each participant creates an X25519 *job key*, and publishes the public half with its approval.
2. Derive seeds. A member's *self seed* comes from its update's secret random seed. Its *pairwise seed* with each other
   participant comes from their X25519 shared secret, the pair's *job secret*. HKDF-SHA256 binds every seed to the job,
   the round, the base model and any measured format. Absent participants are included, because the cohort can change
   after an early commitment.
3. Mask. Modulo 2^32, the member adds the AES-256-CTR keystream of its self seed to its weighted update, which is
   encoded as 32-bit integers. It adds a pairwise keystream if the other name sorts higher, and otherwise subtracts it.
4. Commit. It splits each seed into n Shamir shares modulo 2^255 - 19, of which m - 1 reconstruct the seed. It commits
   to two Merkle roots: one over the masked leaves, and one over the shares and a hash of each seed. The hashes ensure
   that no two members reconstruct different seeds.
5. Reduce. Before a reducer reports its sum, it verifies its shares from every candidate, and syncs them to disk. A
   round has at least m reducers, if necessary with empty ranges, so each contributor's shares have m - 1 other holders.
6. Unmask. Once the contributors are final, holders reveal their shares of each contributor's self seed, and of its
   pairwise seeds with non-contributors. Every participant reconstructs those seeds, and subtracts their keystreams from
   the sum. The pairwise masks among contributors have already cancelled.

The invariant is that no member has all its seeds revealed. A contributor's update stays hidden by its pairwise masks
with the other contributors, and a dropped member's by its self mask. This holds against at most m - 2 colluding
members: m - 1 of them can reconstruct any seed, and unmask the leaves that they receive. By default, m is more than two
thirds of the participants.

When something fails:

- If a member dies before the contributors are final and is dropped, nobody masks again. Its pairwise masks remain in
  the sum, and step 6 removes them.
- If a contributor dies later, the other holders reconstruct its seeds without it. While fewer than m - 1 holders are
  reachable, the round waits.
- Forged shares fail their Merkle proofs, and other holders' shares are used.
- If a member's committed shares are inconsistent, or the unmasked sum is out of range or fails its checksum, the
  members that notice report `unable-to-unmask`. The job fails once too few remain to close the round. The round is
  never repeated without the suspect, because two sums that differ by one update would reveal it.

All methods work on one block of a vector, so no whole vector is ever copied. `Layout.mask_offset` says which part of
a keystream masks a leaf. The checksums of rotated leaves have a part of their own, far beyond those.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.extras import optional_imports
from node.base.types import OrgId
from node.core.averaging.sum.integers import VALUE_BITS, Int32s
from node.core.averaging.sum.shares import Seeds, UnmaskError

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

STEPS_MAX: Final = 1 << VALUE_BITS - 1
"""No value of an update exceeds this in magnitude, before it is weighted."""
_AES_BLOCK_BYTES: Final = 16
_CHECKSUMS_POSITION: Final = 1 << 60
"""The first byte of each keystream that masks checksums."""
_PIECE_VALUES: Final = 1 << 16
"""Values masked at a time. They stay in the CPU cache while all masks are added."""
_ZEROS: Final = memoryview(bytes(4 * _PIECE_VALUES))


class Masker:
    """Masks one member's update. Not thread-safe."""

    def __init__(self, org: OrgId, seeds: Seeds) -> None:
        """`seeds` are the member's own: one for each participant."""
        signed_seeds = [(seed, _sign(org, peer)) for peer, seed in seeds.items()]
        self._masks = _Masks(signed_seeds)

    def mask(self, values: Int32s, offset: int) -> None:
        """Mask a block in place. `offset` is the `Layout.mask_offset` of its first leaf."""
        self._masks.add_to(values, offset)

    def mask_checksums(self, checksums: NDArray[np.int64], leaf: int) -> None:
        """Mask one row of checksums for each leaf from this index on, in place."""
        self._masks.add_to_checksums(checksums, leaf)


class Unmasker:
    """Removes the remaining masks from the sum of the contributors' masked updates. Not thread-safe."""

    def __init__(self, seeds: Mapping[OrgId, Seeds], weight: int) -> None:
        """`seeds` are each contributor's revealed seeds, and `weight` is the contributors' total weight."""
        signed_seeds: list[tuple[bytes, int]] = []
        for dealer, revealed in seeds.items():
            for peer, seed in revealed.items():
                # The opposite sign undoes what the dealer added.
                signed_seeds.append((seed, -_sign(dealer, peer)))
        self._masks = _Masks(signed_seeds)
        self.limit = STEPS_MAX * weight
        """No sum of honest updates exceeds this in magnitude."""

    def unmask(self, masked: Int32s, offset: int) -> Int32s:
        """Return a block of the weighted sum. `offset` is as in `Masker.mask`.

        Raises `UnmaskError` if honest updates cannot have this sum. A wrong mask fails this check for at least half
        of all values. A malicious contributor that stays within the range is not detected.
        """
        values = masked.astype(np.int32)
        self.remove_masks(values, offset)
        if _peak(values) > self.limit:
            raise UnmaskError("the unmasked sum is out of range: a participant sent a wrong mask, update or sum")
        return values

    def remove_masks(self, values: Int32s, offset: int) -> None:
        """Like `unmask`, but in place and without its check."""
        self._masks.add_to(values, offset)

    def unmask_checksums(self, checksums: NDArray[np.int64], leaf: int) -> None:
        """Undo `Masker.mask_checksums` in a sum."""
        self._masks.add_to_checksums(checksums, leaf)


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
        # In CTR mode, the encryption of zeros is the keystream itself.
        for at in range(0, size, len(_ZEROS)):
            self._cipher.update_into(_ZEROS[: size - at], buffer.data[at:])
        self._position += size
        return buffer[:size]

    def _seek(self, position: int) -> None:
        counter, skipped = divmod(position, _AES_BLOCK_BYTES)
        mode = modes.CTR(counter.to_bytes(_AES_BLOCK_BYTES, "big"))
        self._cipher = Cipher(self._key, mode).encryptor()
        self._cipher.update(_ZEROS[:skipped])
        self._position = position


class _Masks:
    """A signed sum of keystreams, read as little-endian integers."""

    def __init__(self, signed_seeds: Sequence[tuple[bytes, int]]) -> None:
        self._signed_seeds = signed_seeds
        self._streams = self._new_streams()
        self._buffer = np.empty(len(_ZEROS) + _AES_BLOCK_BYTES, np.uint8)

    def add_to(self, values: Int32s, offset: int) -> None:
        assert values.ndim == 1
        for at in range(0, values.size, _PIECE_VALUES):
            piece = values[at : at + _PIECE_VALUES]
            for stream, apply in self._streams:
                mask = stream.read(4 * (offset + at), piece.nbytes, self._buffer)
                # int32 arithmetic wraps, which makes it modulo 2^32.
                apply(piece, mask.view("<i4"), out=piece)

    def add_to_checksums(self, checksums: NDArray[np.int64], leaf: int) -> None:
        position = _CHECKSUMS_POSITION + leaf * checksums[0].nbytes
        for stream, apply in self._checksum_streams:
            mask = stream.read(position, checksums.nbytes)
            apply(checksums, mask.view("<i8").reshape(checksums.shape), out=checksums)

    @cached_property
    def _checksum_streams(self) -> list[tuple[Keystream, np.ufunc]]:
        """Separate readers, because seeking is slow."""
        return self._new_streams()

    def _new_streams(self) -> list[tuple[Keystream, np.ufunc]]:
        return [(Keystream(seed), _operation(sign)) for seed, sign in self._signed_seeds]


def _sign(org: OrgId, peer: OrgId) -> int:
    """The two members of a pair use opposite signs. The self mask is added."""
    return 1 if peer >= org else -1


def _operation(sign: int) -> np.ufunc:
    return np.add if sign > 0 else np.subtract


def _peak(values: Int32s) -> int:
    """The largest magnitude, as a Python integer, because `np.abs` overflows on the smallest int32."""
    if not values.size:
        return 0
    return max(-int(values.min()), int(values.max()))
