"""Reads and writes an organisation's encrypted key files, and reads the passphrase.

A rotated key gets a new file with the next generation number: `node.key`, `node.2.key`, `node.3.key`. Old files are
kept, so an interrupted rotation loses nothing; the ledger determines which key is valid. Files are rewritten only when
the passphrase changes.

A key file holds a header, the key encrypted with AES-GCM under an Argon2id-derived key, and a SHA-256 checksum of both.
The checksum adds no security: it distinguishes a damaged file from a wrong passphrase, which AES-GCM cannot.
"""

import enum
import hashlib
import os
import secrets
import stat
import struct
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Self, final

from node.base.extras import optional_imports
from node.base.messages import Message
from node.edge.storage.errors import FileDamaged, FileExposed, NoPassphrase, WrongPassphrase
from node.edge.storage.files import PRIVATE_MODE, make_private_folder, read_bounded, write_atomically, write_once
from node.edge.storage.formats import check_format

with optional_imports("cryptography"):
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

KEYS_FOLDER = "keys"
CREDENTIAL = "lepton-passphrase"
"""The name of the systemd credential (`LoadCredentialEncrypted=lepton-passphrase:...`)."""

_MAGIC = b"lepton key"
_VERSION = 1
# Argon2id, RFC 9106 section 4, second recommendation: 64 MiB, 3 passes, 4 lanes.
_MEMORY_KIB = 64 << 10
_PASSES = 3
_LANES = 4
_UNSTRETCHED = (8, 1, 1)
"""The least memory, passes and lanes that Argon2 allows. Only for a `RandomPassphrase`."""
_MEMORY_KIB_MAX = 1 << 20
_PASSES_MAX = 16
_LANES_MAX = 16
_HEADER = struct.Struct(">10sBBIII16s12s")
"""Magic, version, which key, memory in KiB, passes, lanes, salt, nonce. It is authenticated with the ciphertext."""
_CHECKSUM_BYTES = 32
_FILE_BYTES_MAX = 16 << 10
_PASSPHRASE_BYTES_MAX = 4 << 10
_ARCHIVE_NUMBER = 5
"""Marks the key of a backup archive, so that no key file can pass for one."""
WRAPPED_KEY_BYTES = _HEADER.size + 32 + 16 + _CHECKSUM_BYTES
"""The size of an encrypted key of 32 bytes."""
_DERIVING = threading.Lock()
"""Concurrent Argon2 derivations with several lanes can deadlock in OpenSSL."""


class KeyName(enum.Enum):
    """The four keys. The value is the name of the first generation's file."""

    ORGANISATION = "organisation.key"
    NODE = "node.key"
    TLS = "tls.key"
    DATA = "data.key"


_NUMBERS = {KeyName.ORGANISATION: 1, KeyName.NODE: 2, KeyName.TLS: 3, KeyName.DATA: 4}


@dataclass(frozen=True, slots=True)
class TlsSecret:
    """The contents of a TLS key file: the private key and its certificate."""

    key_pem: bytes
    certificate: bytes
    """DER."""


@final
class RandomPassphrase(str):
    """256 random bits, for a practice or test member. Stretching is skipped, because nobody can guess them anyway.

    The type is the proof of randomness, so it cannot be made from a text. Whatever is read from a file or a prompt is a
    plain `str`, and is stretched however it looks.
    """

    __slots__ = ()

    def __new__(cls) -> Self:
        return super().__new__(cls, secrets.token_hex(32))


def key_path(directory: Path, name: KeyName, generation: int = 1) -> Path:
    """The path of a key file in a member's folder."""
    file = Path(name.value)
    return directory / KEYS_FOLDER / (file.name if generation == 1 else f"{file.stem}.{generation}{file.suffix}")


def generations(directory: Path, name: KeyName) -> list[int]:
    """The generations of a key that exist as files, in ascending order."""
    file = Path(name.value)
    numbers = [1] if key_path(directory, name).exists() else []
    for path in (directory / KEYS_FOLDER).glob(f"{file.stem}.*{file.suffix}"):
        number = path.name.removeprefix(f"{file.stem}.").removesuffix(file.suffix)
        if number.isascii() and number.isdigit() and path == key_path(directory, name, int(number)):
            numbers.append(int(number))
    return sorted(numbers)


def write_key(directory: Path, name: KeyName, secret: bytes, passphrase: str, generation: int = 1) -> None:
    """Encrypt `secret` with the passphrase, and write it to the member's folder.

    Raises `FileExistsError` if this generation has a file, `OSError`, `NoPassphrase`.
    """
    make_private_folder(directory / KEYS_FOLDER)
    write_once(
        key_path(directory, name, generation), _encrypt_key(_NUMBERS[name], secret, passphrase), mode=PRIVATE_MODE
    )


def change_passphrase(directory: Path, old: str, new: str) -> int:
    """Encrypt all key files with another passphrase. Returns how many still had the old one.

    Opens every key before it writes any file, and replaces files atomically, so that each file can always be opened
    with one of the two passphrases. If it was interrupted, call it again to finish.

    Raises `WrongPassphrase` if a key cannot be opened with either, and the same errors as `read_key` and
    `write_atomically`.
    """
    opened = []
    for name in KeyName:
        for generation in generations(directory, name):
            try:
                opened.append((name, generation, read_key(directory, name, old, generation)))
            except WrongPassphrase as error:
                if not _can_decrypt(directory, name, new, generation):
                    raise WrongPassphrase(
                        f"{key_path(directory, name, generation)} cannot be decrypted with either passphrase, "
                        "so nothing was changed: check the old one; to resume an interrupted change, reuse the new one"
                    ) from error
    for name, generation, secret in opened:
        write_atomically(
            key_path(directory, name, generation), _encrypt_key(_NUMBERS[name], secret, new), mode=PRIVATE_MODE
        )
    return len(opened)


def _can_decrypt(directory: Path, name: KeyName, passphrase: str, generation: int) -> bool:
    try:
        read_key(directory, name, passphrase, generation)
    except WrongPassphrase:
        return False
    return True


def _encrypt_key(number: int, secret: bytes, passphrase: str) -> bytes:
    """The contents of a key file. Raises `NoPassphrase`."""
    cost = _UNSTRETCHED if isinstance(passphrase, RandomPassphrase) else (_MEMORY_KIB, _PASSES, _LANES)
    header = _HEADER.pack(_MAGIC, _VERSION, number, *cost, secrets.token_bytes(16), secrets.token_bytes(12))
    key, nonce = _derive(header, passphrase)
    ciphertext = header + AESGCM(key).encrypt(nonce, secret, header)
    return ciphertext + hashlib.sha256(ciphertext).digest()


def read_key(directory: Path, name: KeyName, passphrase: str, generation: int = 1) -> bytes:
    """Decrypt a key file. Raises `FileMissing`, `FileExposed`, `FileDamaged`, `WrongPassphrase`, `NoPassphrase`."""
    path = key_path(directory, name, generation)
    ciphertext = read_encrypted_key(path)
    if path.stat().st_mode & 0o077:
        raise FileExposed(
            f"other users can access {path}: run chmod 600 on it, and renew the key if it may have leaked"
        )
    header = ciphertext[: _HEADER.size]
    _check_header(path, header, _NUMBERS[name])
    key, nonce = _derive(header, passphrase)
    try:
        return AESGCM(key).decrypt(nonce, ciphertext[_HEADER.size :], header)
    except InvalidTag as error:
        raise WrongPassphrase(
            f"wrong passphrase for {path}: use the one that it was created with "
            "(if the passphrase is correct, the file was tampered with: restore it from a backup)"
        ) from error


def wrap_archive_key(key: bytes, passphrase: str) -> bytes:
    """Encrypt the key of a backup archive like a key file. Raises `NoPassphrase`."""
    return _encrypt_key(_ARCHIVE_NUMBER, key, passphrase)


def unwrap_archive_key(archive: Path, wrapped: bytes, passphrase: str) -> bytes:
    """Decrypt the key of a backup archive. Raises `FileDamaged`, `WrongPassphrase`, `NoPassphrase`."""
    damaged = FileDamaged(f"{archive} is damaged or truncated in its header: use another copy of it")
    ciphertext, checksum = wrapped[:-_CHECKSUM_BYTES], wrapped[-_CHECKSUM_BYTES:]
    if len(wrapped) != WRAPPED_KEY_BYTES or hashlib.sha256(ciphertext).digest() != checksum:
        raise damaged
    header = ciphertext[: _HEADER.size]
    try:
        _check_header(archive, header, _ARCHIVE_NUMBER)
    except FileDamaged as error:
        raise damaged from error
    key, nonce = _derive(header, passphrase)
    try:
        return AESGCM(key).decrypt(nonce, ciphertext[_HEADER.size :], header)
    except InvalidTag as error:
        raise WrongPassphrase(
            f"wrong passphrase for {archive}: use the one that the member's keys had when the backup was made"
        ) from error


def read_encrypted_key(path: Path) -> bytes:
    """A key file's header and ciphertext. Raises `FileMissing`, `FileDamaged`, `NewerFormat`."""
    content = read_bounded(path, _FILE_BYTES_MAX)
    ciphertext, checksum = content[:-_CHECKSUM_BYTES], content[-_CHECKSUM_BYTES:]
    is_intact = hashlib.sha256(ciphertext).digest() == checksum
    # Every format begins with the magic and its version, and ends with the checksum.
    if is_intact and ciphertext.startswith(_MAGIC) and len(ciphertext) > len(_MAGIC):
        check_format(path, ciphertext[len(_MAGIC)], _VERSION)
    if not is_intact or len(ciphertext) < _HEADER.size:
        raise FileDamaged(f"{path} is damaged: restore it from a backup")
    return ciphertext


def write_random_passphrase(file: Path) -> RandomPassphrase:
    """Generate a passphrase, and write it to a private file. Raises `OSError`."""
    passphrase = RandomPassphrase()
    write_atomically(file, passphrase.encode(), mode=PRIVATE_MODE)
    return passphrase


def read_passphrase(file: Path | None, prompt: Callable[[], str] | None) -> str:
    """Read the passphrase from the file, else from the systemd credential, else from the prompt.

    Never from an argument or an environment variable, which other users could read. A final line break is ignored.
    Raises `NoPassphrase`, `FileMissing`, `FileExposed`.
    """
    source = file or _credential()
    if source is not None:
        if is_exposed(source):
            # If root owns the file, this user reads it through the group, which must keep read access.
            mode = "600" if source.stat().st_uid == os.geteuid() else "o="
            raise FileExposed(
                Message.of(
                    "other users of this machine can read the passphrase in {source}: run chmod {mode} {source}, and "
                    "if it may have leaked, change it with: {lepton keys passphrase}",
                    source=source,
                    mode=mode,
                )
            )
        return _require_nonempty(_decoded(read_bounded(source, _PASSPHRASE_BYTES_MAX), source), str(source))
    if prompt is None:
        raise NoPassphrase("no passphrase: specify a passphrase file, or provide the systemd credential " + CREDENTIAL)
    return _require_nonempty(prompt(), "the prompt")


def is_exposed(file: Path) -> bool:
    """Whether other users can read a passphrase file whose mode its owner could fix.

    Excludes systemd credentials and the read-only secrets that Kubernetes and Docker mount, whose modes cannot be
    changed. If another user such as root owns the file, group access is allowed, because this user may depend on it.
    """
    try:
        status = file.stat()
    except OSError:
        return False
    if not stat.S_ISREG(status.st_mode) or os.statvfs(file).f_flag & os.ST_RDONLY:
        return False
    credentials = os.environ.get("CREDENTIALS_DIRECTORY")
    if credentials and file.absolute().is_relative_to(credentials):
        return False
    return bool(status.st_mode & (0o077 if status.st_uid == os.geteuid() else 0o007))


def _credential() -> Path | None:
    folder = os.environ.get("CREDENTIALS_DIRECTORY")
    if not folder:
        return None
    path = Path(folder) / CREDENTIAL
    return path if path.exists() else None


def _decoded(content: bytes, source: Path) -> str:
    try:
        return content.decode().removesuffix("\n").removesuffix("\r")
    except UnicodeDecodeError as error:
        raise NoPassphrase(f"{source} is not UTF-8 text: write the passphrase into it as one line") from error


def _require_nonempty(passphrase: str, source: str) -> str:
    if not passphrase:
        raise NoPassphrase(f"the passphrase from {source} is empty: choose one of at least one character")
    return passphrase


def _check_header(path: Path, header: bytes, expected_number: int) -> None:
    magic, version, number, memory_kib, passes, lanes, _, _ = _HEADER.unpack(header)
    if magic != _MAGIC or version != _VERSION:
        raise FileDamaged(f"{path} is not a key file: restore it from a backup")
    if number != expected_number:
        raise FileDamaged(f"{path} holds a different key than its name indicates: restore it from a backup")
    # The header is not authenticated yet, so bound the memory and time that it can demand.
    within = 8 * lanes <= memory_kib <= _MEMORY_KIB_MAX and 1 <= passes <= _PASSES_MAX and 1 <= lanes <= _LANES_MAX
    if not within:
        raise FileDamaged(f"{path} has out-of-range key derivation parameters: restore it from a backup")


def _derive(header: bytes, passphrase: str) -> tuple[bytes, bytes]:
    """The AES-256 key and the nonce."""
    if not passphrase:
        raise NoPassphrase("the passphrase is empty: choose one of at least one character")
    _, _, _, memory_kib, passes, lanes, salt, nonce = _HEADER.unpack(header)
    kdf = Argon2id(salt=salt, length=32, iterations=passes, lanes=lanes, memory_cost=memory_kib)
    with _DERIVING:
        return kdf.derive(passphrase.encode()), nonce
