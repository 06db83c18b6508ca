"""Keeps the credentials in storage URLs out of records and messages."""

import json
import re
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import parse_qsl, unquote

from node.base.errors import ExplainedError
from node.base.ports import Sealer
from node.edge.vault.errors import VaultError
from node.edge.vault.records import WriteFile

S3_SCHEMES = ("s3://", "s3a://")
CREDENTIALS = "credentials"
_PASSWORD = re.compile(r"(://[^/:]*):(.*)@", re.DOTALL)
"""Matches up to the last `@`, so that it also covers a password that was not percent-encoded."""
_SECRET_CHARACTERS_MIN = 4
"""Replacing shorter strings would garble a message, and thereby reveal them."""


def redact(url: str) -> str:
    """The location as it may be shown: without the password and the query, which can hold a token."""
    return _PASSWORD.sub(r"\1@", url).partition("?")[0] if "://" in url else url


def without_credentials(url: str) -> str:
    """The location as it is recorded. The query of an S3 URL stays, because it only names the endpoint."""
    return url if url.startswith(S3_SCHEMES) else redact(url)


def s3_endpoint(place: str) -> str | None:
    """The endpoint that is stored in an S3 location."""
    return dict(parse_qsl(place.partition("?")[2])).get("endpoint") if place.startswith(S3_SCHEMES) else None


def check_credentials(url: str) -> None:
    """Raise `VaultError` if a backend would take a part of the password for the host or path."""
    if (match := _PASSWORD.search(url)) is None:
        return
    if url.startswith(S3_SCHEMES):
        raise VaultError("an S3 URL cannot contain credentials: put them in ~/.aws/credentials")
    if re.search(r"[/?#\[\]]|::", match[2]):
        raise VaultError(
            "the storage URL is ambiguous: percent-encode special characters in its password (such as %2F for /), "
            "and use no @ in its path"
        )


def scrub(message: str, url: str, other_secrets: Iterable[str] = ()) -> str:
    """Remove the credentials in `url` from a message of a library or server."""
    secrets = set(other_secrets)
    if match := _PASSWORD.search(url):
        secrets |= {match[2], unquote(match[2])}
    if "://" in url and not url.startswith(S3_SCHEMES):
        query = url.partition("?")[2]
        secrets |= {query, *(value for _, value in parse_qsl(query))}
    message = message.replace(url, redact(url))
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= _SECRET_CHARACTERS_MIN:
            message = message.replace(secret, "***")
    return message


class Credentials:
    """The complete URLs of the locations that have credentials, in one encrypted file. Methods raise `OSError`."""

    def __init__(self, vault: Path, sealer: Sealer, write: WriteFile) -> None:
        self._path = vault / CREDENTIALS
        self._sealer = sealer
        self._write = write

    def complete(self, place: str) -> str:
        """A location with its stored credentials, if any. They replace those that an older record contains."""
        return self._read().get(without_credentials(place), place) if "://" in place else place

    def keep(self, url: str) -> None:
        """Store or replace the credentials in `url`, if it has any. The caller holds the vault's lock."""
        if (place := without_credentials(url)) != url:
            self._write(self._path, self._sealer.seal(CREDENTIALS, json.dumps({**self._read(), place: url}).encode()))

    def _read(self) -> dict[str, str]:
        if not self._path.exists():
            return {}
        try:
            urls: dict[str, str] = json.loads(self._sealer.open(CREDENTIALS, self._path.read_bytes()))
        except ExplainedError as error:
            raise OSError(f"cannot decrypt {self._path}: restore it from a backup") from error
        return urls
