"""Remembers valid signatures, so that each is verified only once."""

from node.base.crypto import signature_cache_key
from node.base.ports import Keyring, Signer, Verifier
from node.base.types import PublicKey

REMEMBERED_MAX = 8_192
"""Enough for all pending transactions of eight organisations; with more, some are verified twice. Takes 1.3 MB."""


class VerifiedSignatures:
    """A `Verifier` that caches the valid signatures of another one. The oldest are dropped first."""

    def __init__(self, verify: Verifier) -> None:
        self._verify = verify
        self._valid: dict[bytes, None] = {}

    def __call__(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        """Whether the signature is valid."""
        # The mark is unique only for parts of fixed size, so check the sizes first.
        if len(public_key) != 32 or len(signature) != 64:
            return False
        mark = signature_cache_key(public_key, message, signature)
        if mark in self._valid:
            return True
        if not self._verify(public_key, message, signature):
            return False
        self._remember(mark)
        return True

    def signed_here(self, public_key: bytes, message: bytes, signature: bytes) -> None:
        """Cache a signature that this member has just made."""
        self._remember(signature_cache_key(public_key, message, signature))

    def _remember(self, mark: bytes) -> None:
        if len(self._valid) >= REMEMBERED_MAX and mark not in self._valid:
            del self._valid[next(iter(self._valid))]
        self._valid[mark] = None


class OwnSignatures:
    """A `Keyring` whose signatures are added to the cache, so that this member does not verify its own."""

    def __init__(self, keyring: Keyring, verified: VerifiedSignatures) -> None:
        self._keyring = keyring
        self._verified = verified

    def signer(self, public_key: PublicKey) -> Signer | None:
        """The signer for this public key; None if the keyring lacks it."""
        signer = self._keyring.signer(public_key)
        return None if signer is None else _OwnSigner(signer, self._verified)


class _OwnSigner:
    def __init__(self, signer: Signer, verified: VerifiedSignatures) -> None:
        self._signer = signer
        self._verified = verified

    @property
    def public_key(self) -> bytes:
        return self._signer.public_key

    def sign(self, message: bytes) -> bytes:
        signature = self._signer.sign(message)
        self._verified.signed_here(self._signer.public_key, message, signature)
        return signature
