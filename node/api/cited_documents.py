"""The salted digest by which an agreement cites an outside document, such as a contract with prices.

Without the salt, a member that knows the contract's template could try prices until the digest matches. The file is
hashed first, so that a remote client need not upload it.
"""

import hashlib
import re
import secrets
from pathlib import Path
from typing import Final

from node.api.errors import InvalidArgument
from node.api.shapes import Agreement
from node.base.messages import Message
from node.base.types import Digest

_SALT_BYTES: Final = 16
_SALT_DIGITS: Final = 2 * _SALT_BYTES


def new_salt() -> str:
    """A random salt, in hexadecimal."""
    return secrets.token_hex(_SALT_BYTES)


def file_sha256(path: Path | str) -> str:
    """A document's SHA-256, in hexadecimal. Raises `InvalidArgument`."""
    try:
        with Path(path).open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise InvalidArgument(f"cannot read the document {path}: {error.strerror}") from error


def salted_digest(document: Path | str | None, sha256: str, salt: str) -> Digest | None:
    """The digest of a document, given as a file or by its SHA-256; None without one. Raises `InvalidArgument`."""
    if document is not None and sha256:
        raise InvalidArgument("give either the document or its SHA-256, not both")
    if document is not None:
        sha256 = file_sha256(document)
    sha256 = sha256.strip().lower()
    salt = salt.strip().lower()
    if not sha256 and not salt:
        return None
    if not sha256:
        raise InvalidArgument(Message.of("a salt needs its document; give that too"))
    if not re.fullmatch("[0-9a-f]{64}", sha256):
        raise InvalidArgument("the document's SHA-256 must be 64 hexadecimal digits")
    if sha256 == hashlib.sha256().hexdigest():
        raise InvalidArgument(Message.of("the document is empty; check the file"))
    if not re.fullmatch(f"[0-9a-f]{{{_SALT_DIGITS}}}", salt):
        raise InvalidArgument(
            Message.of(
                "a document needs a salt of {count} hexadecimal digits, which the agreement's drafter chooses at "
                "random and sends to the other parties",
                count=_SALT_DIGITS,
            )
        )
    return Digest(hashlib.sha256(f"{salt} {sha256}".encode()).digest())


def require_cited(agreement: Agreement, digest: Digest | None) -> None:
    """Raise `InvalidArgument` unless the agreement cites this digest, or neither has a document."""
    if (digest or b"").hex() == agreement["document"]:
        return
    drafter = agreement["drafter"]
    if digest is None:
        raise InvalidArgument(
            Message.of(
                "the agreement cites a document, so signing needs that file and its salt. Ask {org} for both",
                org=drafter,
            )
        )
    if not agreement["document"]:
        raise InvalidArgument(
            Message.of("the agreement cites no document. If it should, ask {org} to draft it again", org=drafter)
        )
    raise InvalidArgument(
        Message.of(
            "the file and salt don't match the document that the agreement cites. Ask {org} for both again: "
            "opening and saving a file can change its bytes",
            org=drafter,
        )
    )
