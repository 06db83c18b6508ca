"""The vault's metadata: a JSON record and a list of chunk digests for each version of a data set.

Records contain no secrets: the version's key is encrypted with the organisation's data key. The digests are verified
against the version's Merkle root on every read.
"""

import base64
import binascii
import hashlib
import json
import os
import re
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from functools import lru_cache
from pathlib import Path
from typing import Any

from node.base.codec import encode
from node.base.documents import read_object
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.edge.vault.chunks import chunks_root, split_digests
from node.edge.vault.errors import VersionDamaged, VersionNotFound
from node.edge.vault.places import Places, is_url
from node.edge.vault.sources import Column
from node.edge.vault.traces import Trace, read_trace

CHUNKS = "chunks"
RECEIVED = "received"
BY_OWNER = "by-owner"
RECORD_BYTES_MAX = 4 << 20
CHUNKS_MAX = 1 << 24
_VERSION_FILE = re.compile(r"[0-9]+\.(json|chunks)")
_RECORD_FILE = re.compile(r"[0-9]+\.json")
CACHED_RECORDS_MAX = 1_024
CACHED_BYTES_MAX = 8 << 10

WriteFile = Callable[[Path, bytes], None]
"""Atomically replaces a file with the given content, readable only by its owner. Raises `OSError`."""


@dataclass(frozen=True, slots=True)
class Received:
    """How this member got a version of another member's data set."""

    fetch: Digest
    basis: Digest
    operation: str
    """The permitted use of the data; empty if unrestricted."""


@dataclass(frozen=True, slots=True)
class Version:
    """One version of a data set."""

    owner: OrgId
    name: str
    """Without the owner."""
    number: int
    """Counted from 1."""
    id: bytes
    """Random bytes (16), to which the encryption of the chunks is bound."""
    kind: str
    label: str
    purpose: str
    columns: tuple[Column, ...]
    plain_bytes: int
    sealed_bytes: int
    root: Digest
    digests: tuple[Digest, ...]
    """The digests of the encrypted chunks. The first is that of the manifest."""
    sealed_key: bytes
    place: str
    """The folder or URL with the chunks. Show it only through `redact`: older records may include a password."""
    fingerprint: bytes
    """A keyed hash of the plaintext, used to detect that the same data is added twice."""
    added_ms: int
    transaction: bytes | None
    """The transaction that put the version on the ledger; None until there is one."""
    received: Received | None = None
    """None for this member's own data sets."""
    copy_of: Digest | None = None
    """Set in the replacement of a version that was not the latest: the fingerprint of the version that it stands for.

    Such a replacement is registered only if a grant names it.
    """
    is_derived: bool = False
    """Lets a vault that is older than the data set recognize it, when a replica brings it back."""
    position: int = 0
    """With `copy_of`, that version's number. It is 0 in a stored study copy that lacks it."""
    extras: tuple[str, ...] | None = None
    """What the file holds besides its columns, such as an unnamed index; None until it has been inspected."""
    encoding: str | None = None
    """That of its text which is not UTF-8; empty if there is none. Read it with `migrations.encodings.encoding_of`."""

    @property
    def order(self) -> tuple[int, int]:
        """The latest version has the highest. A replacement follows the version that it replaces."""
        return self.number if self.copy_of is None else self.position, self.number

    @property
    def data(self) -> str:
        """`owner/name`."""
        return f"{self.owner}/{self.name}"


@dataclass(frozen=True, slots=True)
class Damage:
    """A version whose record cannot be read."""

    data: str
    """`owner/name`."""
    number: int
    reason: str

    @property
    def name(self) -> str:
        """Without the owner."""
        return self.data.partition("/")[2]


class Records:
    """The versions of all data sets of one owner."""

    def __init__(self, vault: Path, owner: OrgId, write: WriteFile, *, is_received: bool = False) -> None:
        """`is_received` says that `owner` is another member."""
        self._owner = owner
        self._write = write
        self._places = Places(vault)
        if is_received:
            self._folder = vault / RECEIVED / "sets" / owner
            # The second is the common folder, which has only stored chunks.
            homes = [vault / RECEIVED / BY_OWNER / owner, vault / RECEIVED / CHUNKS]
        else:
            self._folder = vault / "sets"
            homes = [vault / CHUNKS]
        self._homes = [str(home.absolute()) for home in homes]
        self.home = self._homes[0]
        """The vault's folder for the chunks of these versions."""

    def names(self) -> list[str]:
        """The names of all data sets, sorted."""
        if not self._folder.is_dir():
            return []
        return sorted(place.name for place in self._folder.iterdir() if self.numbers(place.name))

    def versions(self, name: str) -> list[Version]:
        """All versions of the data set, oldest first. Raises `VersionDamaged`."""
        return [self.version(name, number) for number in self.numbers(name)]

    def look(self, name: str) -> tuple[list[Version], list[Damage]]:
        """All readable versions, oldest first, and the damaged ones."""
        versions, damages = [], []
        for number in self.numbers(name):
            try:
                versions.append(self._read(name, number))
            except VersionDamaged as error:
                damages.append(Damage(f"{self._owner}/{name}", number, str(error)))
        return versions, damages

    def version(self, name: str, number: int | None = None) -> Version:
        """A version; by default the latest in `Version.order`. Raises `VersionNotFound`, `VersionDamaged`."""
        numbers = self.numbers(name)
        if not numbers and "@" in name:
            raise VersionNotFound(f"only study approve takes a name such as {name!r}; pass the name alone")
        if not numbers:
            raise VersionNotFound(
                Message.of(
                    "the vault has no data set {name!r} from {owner}; to see its data sets, run: {lepton data list}. "
                    "For one that you haven't fetched, run: {lepton data catalog}",
                    name=name,
                    owner=self._owner,
                )
            )
        available = ", ".join(map(str, numbers))
        if number is None:
            candidates = []
            for candidate in reversed(numbers):
                candidates.append(self._read(name, candidate))
                if candidates[-1].copy_of is None:
                    # All lower numbers are earlier in the order too.
                    break
            return max(candidates, key=lambda version: version.order)
        if number not in numbers:
            raise VersionNotFound(f"the vault has no version {number} of {name} (available: {available})")
        return self._read(name, number)

    def find(self, name: str, root: Digest) -> Version | None:
        """The version with this fingerprint; None if there is none. Ignores damaged versions."""
        return next((version for version in self.look(name)[0] if version.root == root), None)

    def free_number(self, name: str, wanted: int) -> int:
        """A number for a restored version: `wanted` if it is free, else the next one."""
        try:
            self.version(name, wanted)
        except VersionNotFound, VersionDamaged:
            return wanted
        return self.next_number(name)

    def next_number(self, name: str) -> int:
        """The number for a new version. Numbers of deleted versions are not used again."""
        return max([self.last_at_removal(name), *self.numbers(name)]) + 1

    def last_at_removal(self, name: str) -> int:
        """The highest number that was in use when a version was last deleted; 0 if none has been."""
        marker = self._folder / name / "last"
        return int(marker.read_text()) if marker.exists() else 0

    def was_removed(self, name: str, root: Digest, number: int) -> bool:
        """Whether the version with this fingerprint, and this number on the ledger, was deleted from this vault."""
        return (self._folder / name / f"{root.hex()}.removed").exists() or number <= self._last_unidentified(name)

    def mark_retired_by_owner(self, version: Version) -> None:
        """For a fetched version. The mark outlasts it, because its joins have the same rows. Raises `OSError`."""
        self._write(self._folder / version.name / f"{version.root.hex()}.retired", b"")

    def is_retired_by_owner(self, name: str, root: Digest) -> bool:
        """Whether the owner of a fetched version has said that it is retired."""
        return (self._folder / name / f"{root.hex()}.retired").exists()

    def traces(self) -> list[Trace]:
        """Those of all removed versions. A replica may have brought one back since."""
        return list(filter(None, map(read_trace, sorted(self._folder.glob("*/*.removed")))))

    def keep_export(self, trace: Trace) -> None:
        """Store the trace of a file that was converted from the version `trace.root`. Raises `OSError`."""
        encoded = encode(trace)
        self._write(self._folder / trace.name / f"{hashlib.sha256(encoded).hexdigest()}.exported", encoded)

    def exports(self) -> list[Trace]:
        """Those of `keep_export`. They outlast their versions."""
        return list(filter(None, map(read_trace, sorted(self._folder.glob("*/*.exported")))))

    def history(self) -> list[Version | Trace]:
        """The readable and the removed versions of all data sets."""
        stored = {version.root: version for name in self.names() for version in self.look(name)[0]}
        return [*stored.values(), *(trace for trace in self.traces() if trace.root not in stored)]

    def identical(self, root: Digest) -> list[Version | Trace]:
        """The other versions in the `history` that have this one's content, stored ones first."""
        history = self.history()
        contents = {each.fingerprint for each in history if each.root == root and each.fingerprint}
        return [each for each in history if each.fingerprint in contents and each.root != root]

    def _last_unidentified(self, name: str) -> int:
        """The highest number that may have been deleted without its fingerprint: if damaged, or unrecorded."""
        marker = self._folder / name / "unidentified"
        return int(marker.read_text()) if marker.exists() else self.last_at_removal(name)

    def keep(self, version: Version) -> None:
        """Write or replace a version's record. Raises `OSError`."""
        if "/" in version.name or version.name == "..":
            raise OSError(f"{version.name!r} is not the name of a data set")
        base = self._folder / version.name / f"{version.number:06}"
        base.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._write(base.with_suffix(".chunks"), b"".join(version.digests))
        recorded = replace(version, place=self._places.recorded(version.place))
        self._write(base.with_suffix(".json"), to_bytes(recorded))

    def listed(self, damage: Damage) -> tuple[Digest, ...]:
        """The digests of a damaged version's chunks, as far as they can be read. Raises `OSError`."""
        path = self._folder / damage.name / f"{damage.number:06}.chunks"
        raw = path.read_bytes() if path.exists() else b""
        return split_digests(raw[: len(raw) // 32 * 32])

    def forget(self, version: Version | Damage, sealed_sha256: bytes = b"") -> None:
        """Delete a version's record. Its number is not used again. Raises `OSError`."""
        folder = self._folder / version.name
        unidentified = self._last_unidentified(version.name)
        if isinstance(version, Version):
            trace = Trace(version.name, version.root, version.fingerprint, version.plain_bytes, sealed_sha256)
            self._write(folder / f"{version.root.hex()}.removed", encode(trace))
        else:
            unidentified = max(unidentified, version.number)
        self._write(folder / "unidentified", str(unidentified).encode())
        last = self.next_number(version.name) - 1
        self._write(folder / "last", str(last).encode())
        if isinstance(version, Version):
            self.origin_path(version).unlink(missing_ok=True)
        for suffix in (".json", ".chunks"):
            (folder / f"{version.number:06}{suffix}").unlink(missing_ok=True)
        if not self.numbers(version.name):
            # A damaged record does not tell which file is its own.
            for path in folder.glob("*.origin"):
                path.unlink()

    def chunk_lists(self) -> list[Path]:
        """The chunk list of each version that has one or a record, even if the other file is lost."""
        files = self._folder.glob("*/[0-9]*")
        return sorted({path.with_suffix(".chunks") for path in files if _VERSION_FILE.fullmatch(path.name)})

    def record_path(self, version: Version) -> Path:
        """The file that exists for as long as the version does."""
        return self._folder / version.name / f"{version.number:06}.json"

    def origin_path(self, version: Version) -> Path:
        """The file that says how a version was made. It is not part of the record, which replicas include."""
        return self._folder / version.name / f"{version.id.hex()}.origin"

    def file_names(self, name: str) -> set[str]:
        """Those of a data set's records and markers. They change whenever a version is added or removed."""
        folder = self._folder / name
        if "/" in name or not folder.is_dir():
            return set()
        return set(os.listdir(folder))

    def numbers(self, name: str) -> list[int]:
        """The numbers of the stored versions, in ascending order."""
        if "/" in name:
            # A path such as ./patients must not reach a data set under a name that has no budget or exclusions.
            return []
        try:
            files = os.listdir(f"{self._folder}/{name}")
        except OSError, ValueError:
            return []
        return sorted(int(file.removesuffix(".json")) for file in files if _RECORD_FILE.fullmatch(file))

    def _read(self, name: str, number: int) -> Version:
        # A decision may read every record several times, and a `Path` costs more than the system calls.
        base = f"{self._folder}/{name}/{number:06}"
        try:
            with open(f"{base}.chunks", "rb") as chunks, open(f"{base}.json", "rb") as record:
                digests = chunks.read()
                raw = record.read()
            parse = _parse_cached if len(raw) + len(digests) <= CACHED_BYTES_MAX else from_bytes
            version = parse(self._owner, name, number, raw, digests)
        except (OSError, ValueError) as error:
            raise VersionDamaged(
                f"the record of version {number} of {name} cannot be read ({error}): restore {base}.* from a backup"
            ) from error
        if chunks_root(list(version.digests)) != version.root:
            raise VersionDamaged(
                f"the chunk list of version {number} of {name} does not match its Merkle root: "
                f"restore {base}.chunks from a backup"
            )
        return replace(version, place=self._place_of(version))

    def _place_of(self, recorded: Version) -> str:
        place = self._places.current(recorded.place, recorded.digests)
        if is_url(place) or place in self._homes:
            return place
        # A folder that was moved and has lost the chunks restores them to where it is now.
        for home in self._homes:
            if Path(place).parts[-2:] == Path(home).parts[-2:] and not Path(place).exists():
                return home
        return place


def received_owners(vault: Path) -> list[OrgId]:
    """The members from which a vault has fetched data sets, sorted."""
    folder = vault / RECEIVED / "sets"
    if not folder.is_dir():
        return []
    return sorted(OrgId(path.name) for path in folder.iterdir())


def to_bytes(version: Version) -> bytes:
    """Serialize a version's record, without its chunk digests."""
    content = asdict(replace(version, digests=()))
    content = {key: _to_json(value) for key, value in content.items() if key not in _IMPLIED_FIELDS}
    return (json.dumps(content, indent=2, ensure_ascii=False) + "\n").encode()


def from_bytes(owner: OrgId, name: str, number: int, record: bytes, digests: bytes) -> Version:
    """Read a version from its record and the digests of its chunks. Raises `ValueError`."""
    if len(record) > RECORD_BYTES_MAX or len(digests) > 32 * CHUNKS_MAX:
        raise ValueError("it is too large")
    try:
        return _from_json(owner, name, number, read_object(record), digests)
    except (KeyError, TypeError, binascii.Error) as error:
        raise ValueError(f"a field is missing or has the wrong type: {error}") from error


_parse_cached = lru_cache(maxsize=CACHED_RECORDS_MAX)(from_bytes)
"""By the files' contents, so it cannot hide a change or damage."""

_IMPLIED_FIELDS = ("digests", "owner", "name", "number")
"""Fields left out of the record because they follow from its path or are stored in another file."""


def _to_json(value: Any) -> Any:
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case dict():
            return {key: _to_json(inner) for key, inner in value.items()}
        case _:
            return value


def _from_json(owner: OrgId, name: str, number: int, content: dict[str, Any], digests: bytes) -> Version:
    def raw(field: str, of: dict[str, Any] = content) -> bytes:
        return base64.b64decode(of[field], validate=True)

    if len(digests) % 32:
        raise ValueError("its chunk list is truncated")
    received = content.get("received")
    return Version(
        owner=owner,
        name=name,
        number=number,
        id=raw("id"),
        kind=str(content["kind"]),
        label=str(content["label"]),
        purpose=str(content["purpose"]),
        columns=tuple(Column(str(column["name"]), str(column["type"])) for column in content["columns"]),
        plain_bytes=int(content["plain_bytes"]),
        sealed_bytes=int(content["sealed_bytes"]),
        root=Digest(raw("root")),
        digests=split_digests(digests),
        sealed_key=raw("sealed_key"),
        place=str(content["place"]),
        fingerprint=raw("fingerprint"),
        added_ms=int(content["added_ms"]),
        transaction=None if content["transaction"] is None else raw("transaction"),
        is_derived=bool(content.get("is_derived")),
        position=int(content.get("position", 0)),
        extras=None if content.get("extras") is None else tuple(map(str, content["extras"])),
        encoding=None if content.get("encoding") is None else str(content["encoding"]),
        copy_of=None if content.get("copy_of") is None else Digest(raw("copy_of")),
        received=None
        if received is None
        else Received(Digest(raw("fetch", received)), Digest(raw("basis", received)), str(received["operation"])),
    )
