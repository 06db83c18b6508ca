"""Public-key encryption ("sealing") with HPKE (RFC 9180), base mode: X25519, HKDF-SHA256, AES-256-GCM.

The library's HPKE accepts no associated data, so the context to which a ciphertext is bound goes into `info`.
"""

from collections.abc import Iterable
from contextlib import suppress

from node.base.extras import optional_imports

with optional_imports("cryptography"):
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
    from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite


class SealError(ValueError):
    """The ciphertext cannot be decrypted (wrong key, wrong context, changed bytes), or the public key is unusable."""


def seal(public_key: bytes, plaintext: bytes, info: bytes) -> bytes:
    """Encrypt to the X25519 public key (32 bytes), bound to the context `info`.

    Raises `SealError` for a low-order key, whose shared secret would be constant (RFC 9180 7.1.4). A member can
    publish such a key, because the ledger does not check data keys.
    """
    try:
        return _suite().encrypt(plaintext, X25519PublicKey.from_public_bytes(public_key), info)
    except ValueError as error:
        raise SealError("cannot encrypt to this data key: it is invalid, and its owner must rotate it") from error


def open_sealed(private_key: bytes, sealed: bytes, info: bytes) -> bytes:
    """Decrypt with the X25519 private key (32 bytes). Raises `SealError`."""
    try:
        return _suite().decrypt(sealed, X25519PrivateKey.from_private_bytes(private_key), info)
    except (InvalidTag, ValueError) as error:
        raise SealError("decryption failed: wrong key, wrong context or corrupt ciphertext") from error


def open_sealed_with_any(private_keys: Iterable[bytes], sealed: bytes, info: bytes) -> bytes:
    """Decrypt with the first key that works. Raises `SealError` if none does."""
    for key in private_keys:
        with suppress(SealError):
            return open_sealed(key, sealed, info)
    raise SealError("none of this member's data keys can decrypt the ciphertext")


def _suite() -> Suite:
    return Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)
