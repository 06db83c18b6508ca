"""Fast, insecure signatures for tests and simulations: a keyed hash instead of Ed25519.

Anyone who knows the public key can forge them, which does not happen by accident in a simulation.
"""

from collections.abc import Iterable
from hashlib import blake2b

from node.base.ports import Signer
from node.base.types import PublicKey


class HashSigner:
    """Implements the `Signer` interface with BLAKE2b keyed by the public key."""

    def __init__(self, seed: bytes) -> None:
        self._public = blake2b(seed, digest_size=32).digest()

    @property
    def public_key(self) -> bytes:
        """The 32-byte public key."""
        return self._public

    def sign(self, message: bytes) -> bytes:
        """Return a 64-byte signature."""
        return blake2b(message, digest_size=64, key=self._public).digest()


class HeldSigners:
    """Implements the `Keyring` interface with a fixed set of signers."""

    def __init__(self, signers: Iterable[Signer]) -> None:
        self._signers = {signer.public_key: signer for signer in signers}

    def signer(self, public_key: PublicKey) -> Signer | None:
        """The signer for this public key, or None."""
        return self._signers.get(public_key)


def verify_hash(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """The `Verifier` of `HashSigner`."""
    return blake2b(message, digest_size=64, key=public_key).digest() == signature
