"""Diffie-Hellman key exchange with X25519 (RFC 7748). Keys and shared secrets have 32 bytes."""

from node.base.extras import optional_imports

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

EXCHANGE_KEY_BYTES = 32


def exchange_public_key(private_key: bytes) -> bytes:
    """The public half of a private key, which is any 32 random bytes."""
    return X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes_raw()


def shared_secret(private_key: bytes, public_key: bytes) -> bytes:
    """The secret that the owners of two keys share. Raises `ValueError` unless `is_exchange_key(public_key)`."""
    return X25519PrivateKey.from_private_bytes(private_key).exchange(X25519PublicKey.from_public_bytes(public_key))


def is_exchange_key(public_key: bytes) -> bool:
    """Whether the key has the right length and is not of low order, which would make every shared secret zero."""
    try:
        # X25519 multiplies by the cofactor, so any private key exposes a low-order point (RFC 7748, section 6.1).
        shared_secret(bytes(EXCHANGE_KEY_BYTES), public_key)
    except ValueError:
        return False
    return True
