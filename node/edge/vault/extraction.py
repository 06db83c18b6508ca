"""Decrypts a version of a data set and extracts its files."""

import io
import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from node.base.atomic_files import atomic_write
from node.base.extras import optional_imports
from node.edge.vault.backends import ChunkStorage
from node.edge.vault.chunks import (
    CHUNK_BYTES,
    MANIFEST_BYTES_MAX,
    ChunkPosition,
    ChunkRefused,
    is_chunk,
    open_chunk,
    sealed_bytes_max,
)
from node.edge.vault.errors import VaultError, VersionDamaged
from node.edge.vault.images import IMAGE_SUFFIXES
from node.edge.vault.locations import redact
from node.edge.vault.reading import ChunkReader
from node.edge.vault.records import Version
from node.edge.vault.sources import IMAGES, SourceFile, kind_by_name
from node.edge.vault.writing import Progress

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM


@dataclass(frozen=True, slots=True)
class VersionReader:
    """Reads one version, chunk by chunk."""

    key: AESGCM
    data: str
    version: Version
    chunks: ChunkStorage

    def chunk(self, index: int) -> bytes:
        """Read and decrypt a chunk. Raises `VersionDamaged`."""
        version = self.version
        what = f"chunk {index} of version {version.number} of {version.name}"
        if index >= len(version.digests):
            raise VersionDamaged(f"{what} does not exist: its owner used inconsistent chunk sizes")
        bytes_max = MANIFEST_BYTES_MAX if index == 0 else CHUNK_BYTES
        try:
            sealed = self.chunks.get(version.digests[index], sealed_bytes_max(index), version.digests)
        except FileNotFoundError as error:
            raise VersionDamaged(f"{what} {self.chunks.describe_missing(version.digests[index])}") from error
        if not is_chunk(version.digests[index], sealed):
            raise VersionDamaged(f"{what} is damaged or was modified in {redact(version.place)}")
        position = ChunkPosition(self.data, version.id, index, last=index == len(version.digests) - 1 and index > 0)
        try:
            return open_chunk(self.key, position, sealed, bytes_max)
        except ChunkRefused as error:
            raise VersionDamaged(f"{what} cannot be read: {error}") from error

    def pieces(self) -> Iterator[bytes]:
        """Yield the decrypted data, chunk by chunk."""
        return (self.chunk(index) for index in range(1, len(self.version.digests)))

    def files(self) -> tuple[SourceFile, ...]:
        """The version's files. Checks the manifest, which another member may have made. Raises `VersionDamaged`."""
        try:
            files = tuple(SourceFile(str(path), int(size)) for path, size in json.loads(self.chunk(0)))
        except (ValueError, TypeError, OverflowError, RecursionError) as error:
            raise VersionDamaged(
                f"the manifest of {self.version.name} has an unknown format: upgrade lepton"
            ) from error
        sizes, described = [file.size_bytes for file in files], self.version.plain_bytes
        if min(sizes, default=0) < 0 or sum(sizes) != described:
            raise VersionDamaged(
                f"the manifest of {self.version.name} lists {sum(sizes)} bytes, but its description says {described}"
            )
        return files

    def open(self) -> BinaryIO:
        """See `Vault.inspect`."""
        version = self.version
        files = self.files()
        if len(files) != 1:
            raise VaultError(f"{version.name} has {len(files)} files: only a single-file data set can be read in place")
        # All chunks have the size of the first one. It may differ from `CHUNK_BYTES` if an older program made them.
        first = self.chunk(1) if len(version.digests) > 1 else b""
        reader = ChunkReader(lambda index: self.chunk(index + 1), max(1, len(first)), files[0].size_bytes)
        return io.BufferedReader(reader, CHUNK_BYTES)

    def extract(self, folder: Path, progress: Progress) -> list[Path]:
        """Write the decrypted files to `folder`, and return their paths. Raises `VersionDamaged`, `OSError`."""
        written = []
        pieces = _Pieces(self.pieces())
        files = self.files()
        if self.version.received is not None:
            _check_names(self.version, files)
        for entry in files:
            path = _inside(folder, entry.path)
            if os.path.lexists(path):
                raise FileExistsError(f"{path} already exists: choose another folder")
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with atomic_write(path) as file:
                for piece in pieces.take(entry.size_bytes):
                    file.write(piece)
                    progress(len(piece))
            written.append(path)
        return written


class _Pieces:
    """Divides a stream of chunks into files."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = memoryview(b"")

    def take(self, count: int) -> Iterator[bytes]:
        """Yield the next `count` bytes in pieces. Raises `VersionDamaged` if there are fewer."""
        while count:
            if not self._rest:
                piece = next(self._pieces, None)
                if piece is None:
                    raise VersionDamaged("the data is shorter than the files listed in the manifest")
                self._rest = memoryview(piece)
            part, self._rest = self._rest[:count], self._rest[count:]
            count -= len(part)
            yield bytes(part)


def _check_names(version: Version, files: Sequence[SourceFile]) -> None:
    """Raise `VersionDamaged` unless every file name is valid for the kind of data.

    Another member chose the names, and must not be able to plant a file such as `.bash_profile`.
    """
    is_folder = version.kind == IMAGES
    for file in files:
        parts, suffix = file.path.split("/"), Path(file.path).suffix.lower()
        has_suffix = suffix in IMAGE_SUFFIXES if is_folder else kind_by_name(file.path) == version.kind
        if not has_suffix or any(part.startswith(".") for part in parts) or (len(parts) > 1 and not is_folder):
            raise VersionDamaged(
                f"{version.data} has a file named {file.path!r}, which is hidden or not valid for {version.kind} data, "
                "so nothing was written: ask its owner to rename the file and add it again"
            )


def _inside(folder: Path, relative: str) -> Path:
    """Join `relative` to `folder`. Raises `VersionDamaged` if it escapes the folder or is not a valid file name."""
    path = folder / relative
    if Path(relative).is_absolute() or ".." in Path(relative).parts:
        raise VersionDamaged(f"a file of the data set would be written outside of {folder}")
    try:
        is_name = b"\x00" not in os.fsencode(path)
    except UnicodeEncodeError:
        is_name = False
    if not is_name:
        raise VersionDamaged(f"a file of the data set has an invalid name: {relative!r}")
    return path
