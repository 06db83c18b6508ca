"""Ed25519 (RFC 8032).

Uses libsodium, which verifies twice as fast as OpenSSL and is stricter: it rejects keys and points of small order
(OpenSSL accepts a key of order 1 for any message) and non-canonical encodings.
"""

from hashlib import blake2b

from node.base.extras import optional_imports

with optional_imports("nacl"):
    from nacl.exceptions import BadSignatureError
    from nacl.signing import SigningKey, VerifyKey


class Ed25519Signer:
    """Signs with one private key. Implements `Signer`."""

    def __init__(self, seed: bytes) -> None:
        """`seed` is the private key, 32 bytes. Raises `ValueError` for another length."""
        self._key = SigningKey(seed)
        self._public = bytes(self._key.verify_key)

    @property
    def public_key(self) -> bytes:
        """The public key, 32 bytes."""
        return self._public

    def sign(self, message: bytes) -> bytes:
        """The signature, 64 bytes."""
        return self._key.sign(message).signature


def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Whether the signature is valid. Malformed keys and signatures are not."""
    try:
        VerifyKey(public_key).verify(message, signature)
    except BadSignatureError, ValueError:
        return False
    return True


def signature_cache_key(public_key: bytes, message: bytes, signature: bytes) -> bytes:
    """A 32-byte hash that identifies a key (32 bytes), message and signature (64 bytes), for use in caches."""
    return blake2b(public_key + signature + message, digest_size=32).digest()
