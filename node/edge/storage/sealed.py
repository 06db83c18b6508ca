"""Encrypts private working files, such as training updates, so that only the member's data key decrypts them.

Data sets are encrypted by `node.edge.vault` instead. Implements the `Sealer` interface.
"""

import secrets
from contextlib import suppress

from node.base.extras import optional_imports
from node.edge.storage.errors import FileDamaged

with optional_imports("cryptography"):
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

_NONCE_BYTES = 12
_TAG_BYTES = 16
_VERSION = b"\x01"


class FileSealer:
    """AES-256-GCM under a key derived from the data key (HKDF-SHA256, RFC 5869), bound to the file's name.

    Encrypts with the newest data key, and decrypts with any of them.
    """

    def __init__(self, data_key: bytes, *earlier: bytes) -> None:
        """X25519 private keys, 32 bytes each."""
        self._ciphers = [_cipher(key) for key in (data_key, *earlier)]

    def renew(self, data_key: bytes) -> None:
        """Encrypt with this key from now on."""
        self._ciphers.insert(0, _cipher(data_key))

    def seal(self, name: str, content: bytes | memoryview) -> bytes:
        """Encrypt the content of the file `name`. The result is 29 bytes longer, and different each time."""
        nonce = secrets.token_bytes(_NONCE_BYTES)
        return _VERSION + nonce + self._ciphers[0].encrypt(nonce, content, _VERSION + name.encode())

    def open(self, name: str, sealed: bytes) -> bytes:
        """Decrypt the content of the file `name`. Raises `FileDamaged`."""
        if len(sealed) < 1 + _NONCE_BYTES + _TAG_BYTES or sealed[:1] != _VERSION:
            raise FileDamaged(f"{name} is not an encrypted Lepton file: delete it and it will be recreated")
        nonce = sealed[1 : 1 + _NONCE_BYTES]
        rest = memoryview(sealed)[1 + _NONCE_BYTES :]
        for cipher in self._ciphers:
            with suppress(InvalidTag):
                return cipher.decrypt(nonce, rest, _VERSION + name.encode())
        raise FileDamaged(f"{name} was modified, renamed, or encrypted with another data key")


def _cipher(data_key: bytes) -> AESGCM:
    return AESGCM(HKDF(algorithm=SHA256(), length=32, salt=None, info=b"lepton/files at rest").derive(data_key))
