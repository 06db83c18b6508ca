"""Streams the XML parts of a workbook's ZIP archive.

openpyxl's reader cannot be bounded: it parses most parts whole, and builds every empty row and cell up to the last.
All methods raise `OversizedError`, and one of `MALFORMED`.
"""

import copy
import sys
import zipfile
import zlib
from collections.abc import Iterator
from itertools import chain
from typing import BinaryIO, Final
from urllib.parse import unquote
from xml.parsers import expat

from node.base.file_limits import (
    NESTING_MAX,
    SHEET_CELL_CHARACTERS_MAX,
    UNPACKED,
    XML_TAG_BYTES_MAX,
    XML_TAGS,
    Expansion,
    OversizedError,
    nested_too_deeply,
)

MALFORMED: Final = (zipfile.BadZipFile, zlib.error, EOFError, expat.ExpatError, LookupError, ValueError, RuntimeError)
"""zipfile raises `RuntimeError` for an encrypted part."""
_XML_PIECE_BYTES: Final = 1 << 16
_PIECE_BYTES: Final = 1 << 20

Element = tuple[str, str, dict[str, str], str]
"""(the parent's name, its name, its attributes, its text). Names of elements have no namespace prefix."""


class Archive:
    """A workbook's parts. Those that are read count against the limits together."""

    def __init__(
        self, file: BinaryIO, size_bytes: int, measured: dict[str, tuple[int, int]], *, is_legacy: bool = False
    ) -> None:
        """`measured` has (bytes, tags) of each part that has been admitted. Passes over one file share it.

        With `is_legacy`, names must match exactly, as `layout=0.5` requires.
        """
        self._zip = zipfile.ZipFile(file)
        self._size_bytes = size_bytes
        self._measured = measured
        self._names = frozenset(self._zip.namelist())
        self._equivalents = {} if is_legacy else {_normalized(name): name for name in self._zip.namelist()}

    def has(self, part: str) -> bool:
        """Whether there is a part with this name or an equivalent one."""
        return self._stored_name(part) in self._names

    def pieces(self, part: str) -> Iterator[bytes]:
        """The decompressed part."""
        self.admit(part)
        return self._inflated(part, _PIECE_BYTES)

    def elements(self, part: str) -> Iterator[Element]:
        """The part's elements, each after its children."""
        return chain.from_iterable(self._parsed(part))

    def admit(self, part: str, own_limit: Expansion = UNPACKED) -> tuple[int, int]:
        """Measure the part before it is parsed, which is a hundred times slower. Returns (bytes, tags)."""
        part = self._stored_name(part)
        if part in self._measured:
            return self._measured[part]
        other_bytes, other_tags = map(sum, zip((0, 0), *self._measured.values(), strict=True))

        def require(size_bytes: int, tags: int) -> None:
            UNPACKED.require(other_bytes + size_bytes, self._size_bytes)
            own_limit.require(size_bytes, self._size_bytes)
            XML_TAGS.require(other_tags + tags, self._size_bytes)

        require(self._zip.getinfo(part).file_size, 0)
        size_bytes = tags = 0
        for piece in self._inflated(part, _PIECE_BYTES):
            size_bytes, tags = size_bytes + len(piece), tags + piece.count(b"<")
            require(size_bytes, tags)
        self._measured[part] = size_bytes, tags
        return size_bytes, tags

    def _parsed(self, part: str) -> Iterator[list[Element]]:
        self.admit(part)
        parser = _Parser()
        yield from map(parser.feed, self._inflated(part, _XML_PIECE_BYTES))
        yield parser.feed(b"")

    def _stored_name(self, part: str) -> str:
        return part if part in self._names else self._equivalents.get(_normalized(part), part)

    def _inflated(self, part: str, piece_bytes: int) -> Iterator[bytes]:
        info = copy.copy(self._zip.getinfo(self._stored_name(part)))
        # Excel allows no other method, and zipfile would decompress them without a bound.
        if info.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise ValueError("unsupported compression")
        # The declared size may be too small. The checksum still covers all bytes.
        info.file_size = sys.maxsize
        with self._zip.open(info) as member:
            while piece := member.read(piece_bytes):
                yield piece


def require_cell_size(text: str) -> None:
    """Raises `OversizedError`."""
    if len(text) > SHEET_CELL_CHARACTERS_MAX:
        raise OversizedError(SHEET_CELL_CHARACTERS_MAX, "characters in a cell", "export the table as CSV or Parquet")


def _normalized(name: str) -> str:
    """Part names are URIs that ignore case (ECMA-376, part 2). Some Windows programs write them with backslashes."""
    return unquote(name).replace("\\", "/").lstrip("/").lower()


class _Parser:
    """Turns XML into elements, and keeps none of them."""

    def __init__(self) -> None:
        self._open: list[tuple[str, dict[str, str]]] = [("", {})]
        self._closed: list[Element] = []
        self._text = ""
        self._fed_bytes = 0
        self._expat = expat.ParserCreate(intern=None)
        self._expat.buffer_text = True
        self._expat.StartElementHandler = self._start
        self._expat.EndElementHandler = self._end
        self._expat.CharacterDataHandler = self._characters
        self._expat.StartDoctypeDeclHandler = self._doctype

    def feed(self, piece: bytes) -> list[Element]:
        """The elements that end in this piece. An empty piece ends the document."""
        self._expat.Parse(piece, not piece)
        self._fed_bytes += len(piece)
        # expat holds an unfinished tag in memory, and may scan it again with each piece.
        if self._fed_bytes - self._expat.CurrentByteIndex > XML_TAG_BYTES_MAX:
            raise OversizedError(XML_TAG_BYTES_MAX, "bytes in an XML tag", "export the table as CSV")
        closed, self._closed = self._closed, []
        return closed

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        if len(self._open) > NESTING_MAX:
            raise nested_too_deeply()
        self._open.append((name.partition(":")[2] if ":" in name else name, attributes))
        self._text = ""

    def _end(self, _: str) -> None:
        name, attributes = self._open.pop()
        self._closed.append((self._open[-1][0], name, attributes, self._text))
        self._text = ""

    def _characters(self, text: str) -> None:
        if self._text:
            text = self._text + text
            require_cell_size(text)
        self._text = text

    def _doctype(self, *_: object) -> None:
        raise ValueError("a document type, whose entities could expand")
