"""The prime-order subgroup of Curve25519, on libsodium. A point is its u-coordinate, as in X25519 (RFC 7748).

X25519 multiplies twice as fast as libsodium's Edwards functions, and in constant time. It clamps its scalar to a
multiple of the cofactor, so every product is in the subgroup.
"""

import hashlib
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from nacl.bindings import crypto_core_ed25519_add, crypto_core_ed25519_from_uniform, crypto_scalarmult
from nacl.exceptions import CryptoError

from node.analytics.linkage.errors import PeerError

FIELD: Final = 2**255 - 19
ORDER: Final = 2**252 + 27742317777372353535851937790883648493
POINT_BYTES: Final = 32
_COFACTOR: Final = 8
_CLAMPED_MIN: Final = 2**254
_CLAMPED_COUNT: Final = 2**251
"""The clamped scalars are `_CLAMPED_MIN + _COFACTOR * n` for each n below this."""
_INVALID: Final = "the peer sent an invalid point"


@dataclass(frozen=True, slots=True, repr=False)
class Key:
    """A secret scalar, and the one that undoes a multiplication by it."""

    scalar: bytes
    inverse: bytes


def derive_key(seed: bytes) -> Key:
    """The key for 32 random bytes. Half of all scalars have an inverse that clamping preserves; take the first."""
    for attempt in itertools.count():
        digest = hashlib.blake2b(_encode(attempt), key=seed, person=b"lepton/psi/key").digest()
        scalar = _CLAMPED_MIN + _COFACTOR * (_decode(digest) % _CLAMPED_COUNT)
        steps = (pow(scalar, -1, ORDER) - _CLAMPED_MIN) * pow(_COFACTOR, -1, ORDER) % ORDER
        if steps < _CLAMPED_COUNT:
            break
    return Key(_encode(scalar), _encode(_CLAMPED_MIN + _COFACTOR * steps))


def hash_to_points(digests: Sequence[bytes]) -> list[bytes]:
    """Map 32-byte hashes into the subgroup with Elligator 2.

    A bare hash would land on the curve or on its twist, and that bit of the id would survive any key.
    """
    ys = [_decode(crypto_core_ed25519_from_uniform(digest)) % 2**255 for digest in digests]
    return _quotients([1 + y for y in ys], [1 - y for y in ys])  # RFC 7748, 4.1


def multiply(scalar: bytes, points: Sequence[bytes]) -> list[bytes]:
    """Multiply points that this member made."""
    return [crypto_scalarmult(scalar, point) for point in points]


def multiply_received(scalar: bytes, points: Sequence[bytes]) -> list[bytes]:
    """Multiply a peer's points. Raises `PeerError` if one is not canonical, is on the twist, or has small order."""
    us = [_decode(point) for point in points]
    # -1 is on the twist, and has no Edwards form.
    if any(u >= FIELD - 1 for u in us):
        raise PeerError(_INVALID)
    ys = _quotients([u - 1 for u in us], [u + 1 for u in us])
    try:
        # Addition is libsodium's cheapest function that rejects points off the curve, and it checks two at once.
        for first, second in itertools.zip_longest(ys[::2], ys[1::2]):
            crypto_core_ed25519_add(first, second or first)
        return multiply(scalar, points)  # libsodium rejects small orders here.
    except CryptoError as error:
        raise PeerError(_INVALID) from error


def _quotients(numerators: Sequence[int], denominators: Sequence[int]) -> list[bytes]:
    """Divide in the field, with one inversion in all (Montgomery's trick)."""
    products = [1]
    for denominator in denominators:
        products.append(products[-1] * denominator % FIELD)
    inverse = pow(products.pop(), -1, FIELD)
    quotients = []
    for numerator, denominator in zip(reversed(numerators), reversed(denominators), strict=True):
        quotients.append(_encode(numerator * inverse * products.pop() % FIELD))
        inverse = inverse * denominator % FIELD
    return quotients[::-1]


def _encode(number: int) -> bytes:
    return number.to_bytes(POINT_BYTES, "little")


def _decode(data: bytes) -> int:
    return int.from_bytes(data, "little")
