"""Holds the private keys that a running member needs, in every generation still in use.

The ledger determines which public key is valid at each height, and this module returns the matching private key. Keys
can therefore be rotated while the daemon runs: it loads the new key before the ledger activates it, and keeps old ones
for decryption. Implements the `Keyring` interface.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from node.base.codec import DecodeError, decode
from node.base.crypto import Ed25519Signer
from node.base.extras import optional_imports
from node.base.ports import Signer
from node.base.types import CardBody, PublicKey
from node.edge.storage.errors import FileDamaged, FileMissing
from node.edge.storage.keys import KEYS_FOLDER, KeyName, TlsSecret, generations, key_path, read_key

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

GENERATIONS_MAX = 3
"""Number of node and TLS key generations loaded: the next, the current and the previous one."""
DATA_GENERATIONS_MAX = 256
"""How many data keys are loaded. Old ones are still needed to decrypt what was encrypted for them."""
_LOADED = {KeyName.NODE: GENERATIONS_MAX, KeyName.TLS: GENERATIONS_MAX, KeyName.DATA: DATA_GENERATIONS_MAX}


@dataclass(frozen=True, slots=True)
class HeldKey:
    """A key pair."""

    name: KeyName
    generation: int
    public: bytes
    """The public key (32 bytes); for a TLS key the certificate (DER)."""
    secret: bytes
    """The private key (32 bytes); for a TLS key the encoded `TlsSecret`."""


def held_key(name: KeyName, generation: int, secret: bytes) -> HeldKey:
    """Derive the key pair from a private key. Raises `ValueError` or `DecodeError` if it is invalid."""
    match name:
        case KeyName.ORGANISATION | KeyName.NODE:
            public = Ed25519Signer(secret).public_key
        case KeyName.DATA:
            public = X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()
        case KeyName.TLS:
            public = decode(TlsSecret, secret).certificate
    return HeldKey(name, generation, public, secret)


def open_key(directory: Path, name: KeyName, passphrase: str, generation: int = 1) -> HeldKey:
    """Open a key file. Raises the same errors as `read_key`."""
    secret = read_key(directory, name, passphrase, generation)
    try:
        return held_key(name, generation, secret)
    except (DecodeError, ValueError) as error:
        path = key_path(directory, name, generation)
        raise FileDamaged(f"{path} has an unknown format: restore it from a backup") from error


class MemberKeys:
    """The node, TLS and data keys that the daemon has opened. It never opens the organisation key."""

    def __init__(self, held: Iterable[HeldKey]) -> None:
        self._held: list[HeldKey] = []
        self._signers: dict[bytes, Ed25519Signer] = {}
        self.take(held)

    @property
    def held(self) -> tuple[HeldKey, ...]:
        """All keys, newest first."""
        return tuple(self._held)

    @property
    def tls(self) -> tuple[TlsSecret, ...]:
        """TLS keys with their certificates, newest first."""
        return tuple(decode(TlsSecret, key.secret) for key in self._of(KeyName.TLS))

    @property
    def data(self) -> tuple[bytes, ...]:
        """X25519 private keys, newest first; 32 bytes each."""
        return tuple(key.secret for key in self._of(KeyName.DATA))

    def signer(self, public_key: PublicKey) -> Signer | None:
        """A signer for this node key; None if its private key is not here."""
        return self._signers.get(public_key)

    def take(self, more: Iterable[HeldKey]) -> None:
        """Add keys."""
        known = {(key.name, key.public) for key in self._held}
        self._held.extend(key for key in more if (key.name, key.public) not in known)
        self._held.sort(key=lambda key: -key.generation)
        self._signers = {key.public: Ed25519Signer(key.secret) for key in self._of(KeyName.NODE)}

    def lacking(self, body: CardBody) -> list[str]:
        """The names of those keys on the card whose private keys are not here: node, tls, data."""
        named = ((KeyName.NODE, body.node_key), (KeyName.TLS, body.tls_certificate), (KeyName.DATA, body.data_key))
        held = {(key.name, key.public) for key in self._held}
        return [name.name.lower() for name, public in named if (name, public) not in held]

    def _of(self, name: KeyName) -> list[HeldKey]:
        return [key for key in self._held if key.name is name]


def load_member_keys(directory: Path, passphrase: str, known: Iterable[HeldKey] = ()) -> list[HeldKey]:
    """Open the keys that the daemon needs, except those in `known`. Raises the same errors as `read_key`."""
    loaded = {(key.name, key.generation) for key in known}
    wanted: list[tuple[KeyName, int]] = []
    for name, count in _LOADED.items():
        numbers = generations(directory, name)
        if not numbers:
            raise FileMissing(f"{key_path(directory, name)} is missing: restore the folder {KEYS_FOLDER} from a backup")
        wanted.extend((name, number) for number in numbers[-count:] if (name, number) not in loaded)
    return [open_key(directory, name, passphrase, number) for name, number in wanted]


def load_data_keys(directory: Path, passphrase: str) -> list[HeldKey]:
    """Open all data keys, newest first, for commands that read the vault. Raises the same errors as `read_key`."""
    numbers = generations(directory, KeyName.DATA)
    if not numbers:
        raise FileMissing(f"{key_path(directory, KeyName.DATA)} is missing: restore {KEYS_FOLDER}/ from a backup")
    return [open_key(directory, KeyName.DATA, passphrase, number) for number in reversed(numbers)]


def load_organisation_key(directory: Path, passphrase: str, public_key: PublicKey) -> Ed25519Signer:
    """Open the organisation key. Only for commands, not for the daemon. Raises the same errors as `read_key`."""
    for number in reversed(generations(directory, KeyName.ORGANISATION)):
        key = open_key(directory, KeyName.ORGANISATION, passphrase, number)
        if key.public == public_key:
            return Ed25519Signer(key.secret)
    raise FileMissing(
        f"{directory / KEYS_FOLDER} does not hold the organisation key {public_key.hex()}: restore it from a backup"
    )
