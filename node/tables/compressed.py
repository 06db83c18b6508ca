"""Decompresses a gzip file as it is read, without writing it anywhere."""

import gzip
import zlib
from dataclasses import replace
from typing import BinaryIO, cast

from node.base.file_limits import UNPACKED
from node.base.messages import Message
from node.tables.errors import TableError, reporting_limits
from node.tables.sources import GZIP_MAGIC, TableSource, kind_by_magic

_PIECE_BYTES = 1 << 20
_TAR_MAGIC = slice(257, 262)
_R_MAGIC = (b"X\n\0\0", b"RDX")


class _Unpacked(gzip.GzipFile):
    """Unlike `GzipFile`, it closes the file that it was given."""

    def __init__(self, file: BinaryIO) -> None:
        self._packed = file
        super().__init__(fileobj=file, mode="rb")

    def close(self) -> None:
        with self._packed:
            super().close()


def is_gzip(source: TableSource) -> bool:
    """Whether a file is compressed, whatever its name."""
    with source.open() as file:
        return file.read(len(GZIP_MAGIC)) == GZIP_MAGIC


def unpacked(source: TableSource) -> TableSource:
    """The text in a gzip file, with its size and checksum verified, or else the source. Raises `TableError`."""
    if not is_gzip(source):
        return source

    def open_text() -> BinaryIO:
        return cast(BinaryIO, _Unpacked(source.open()))

    size_bytes = 0
    try:
        with open_text() as text, reporting_limits(source.name):
            while piece := text.read(_PIECE_BYTES):
                if not size_bytes:
                    _require_text(source.name, piece)
                size_bytes += len(piece)
                UNPACKED.require(size_bytes, source.size_bytes, "decompress it first, for example with gunzip")
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise TableError(
            Message.of(
                "{file} is damaged or incomplete ({reason}): copy or export it again", file=source.name, reason=error
            )
        ) from error
    return replace(source, size_bytes=size_bytes, open=open_text)


def _require_text(name: str, first: bytes) -> None:
    if first.startswith(_R_MAGIC):
        raise TableError(
            Message.of(
                "{file} is in R's own format, which Lepton doesn't read: export it in R with write.csv", file=name
            )
        )
    if kind_by_magic(first) or first.startswith(GZIP_MAGIC) or first[_TAR_MAGIC] == b"ustar":
        raise TableError(Message.of("{file} is compressed, and contains no text table: decompress it first", file=name))
