"""Shamir's secret sharing over the prime field of 2^255 - 19.

Shamir, "How to Share a Secret", Communications of the ACM, 1979. Field elements are encoded in 32 little-endian bytes.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

PRIME: Final = 2**255 - 19
ELEMENT_BYTES: Final = 32


def to_element(data: bytes) -> bytes:
    """Reduce bytes to a field element. The result is uniform if `data` is 64 uniform bytes."""
    return _encode(_decode(data))


def split(secret: bytes, coefficients: Sequence[bytes], count: int) -> list[bytes]:
    """The shares at x = 1 ... `count`. Any `len(coefficients) + 1` of them determine the secret.

    Fewer reveal nothing, provided that the coefficients are uniform, secret, and used for no other secret.
    """
    polynomial = [_decode(element) for element in (*coefficients, secret)]
    shares = []
    for x in range(1, count + 1):
        value = 0
        for coefficient in polynomial:
            value = (value * x + coefficient) % PRIME
        shares.append(_encode(value))
    return shares


def reconstruct(shares: Mapping[int, bytes]) -> bytes:
    """Interpolate the secret from shares, keyed by x. Too few or inconsistent shares give a wrong result."""
    weights = _lagrange_at_zero(tuple(shares))
    return _encode(sum(weight * _decode(share) for weight, share in zip(weights, shares.values(), strict=True)))


@lru_cache(maxsize=16)
def _lagrange_at_zero(xs: tuple[int, ...]) -> tuple[int, ...]:
    """Cached, because a round reconstructs many secrets from the same holders."""
    weights = []
    for x in xs:
        numerator = denominator = 1
        for other in xs:
            if other != x:
                numerator *= other
                denominator *= other - x
        weights.append(numerator * pow(denominator, -1, PRIME) % PRIME)
    return tuple(weights)


def _decode(element: bytes) -> int:
    return int.from_bytes(element, "little")


def _encode(value: int) -> bytes:
    return (value % PRIME).to_bytes(ELEMENT_BYTES, "little")
