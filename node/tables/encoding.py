"""Decodes a text file as UTF-8, or in an encoding that somebody has named. Nothing is guessed.

The first rule that applies decides:

1. A file that begins with UTF-8's byte order mark is UTF-8.
2. The hint `encoding=NAME`.
3. A file that is valid UTF-8 is UTF-8.
4. The hint `fallback-encoding=NAME`, or else `TableSource.encoding`.
"""

import codecs
from collections.abc import Iterator
from typing import Final

from node.base.messages import Message
from node.tables.cache import cached
from node.tables.errors import UnknownEncoding
from node.tables.read_as import ReadAs
from node.tables.sources import TableSource

PIECE_BYTES = 2 << 20
UTF_8: Final = ("utf-8", "utf-8-sig")


def choose_encoding(source: TableSource, read_as: ReadAs) -> str:
    """Return the name of the file's Python codec. Raises `UnknownEncoding`."""
    with source.open() as file:
        has_mark = file.read(len(codecs.BOM_UTF8)) == codecs.BOM_UTF8
    named = read_as.encoding and codecs.lookup(read_as.encoding).name
    if named and named not in UTF_8 and not has_mark:
        return _plausible(source, named)
    line = cached(source, "invalid line", lambda: first_invalid_line(source))
    if line is None:
        return "utf-8-sig" if has_mark else "utf-8"
    if has_mark:
        raise UnknownEncoding(
            Message.error(
                "encoding-mixed",
                "{file} is marked as UTF-8, but line {line} is not. Correct that line, or export the file again",
                file=source.name,
                line=line,
            )
        )
    fallback = codecs.lookup(read_as.fallback_encoding or source.encoding or "utf-8").name
    # In private work, a byte in one row must not change the text of the others.
    if named or fallback in UTF_8 or (read_as.is_cellwise and line > 1):
        raise undecodable(_place(source, line), "UTF-8")
    return _plausible(source, fallback)


def _plausible(source: TableSource, encoding: str) -> str:
    """A single-byte encoding decodes any file, even UTF-16, but no first line has a null character."""
    with source.open() as file:
        text = file.read(1 << 12).decode(encoding, "replace")
    if "\0" in "".join(text.splitlines()[:1]):
        raise undecodable(_place(source, 1), encoding)
    return encoding


def first_invalid_line(source: TableSource) -> int | None:
    """The number of the first line that is not UTF-8, if any."""
    decoder = codecs.getincrementaldecoder("utf-8")()
    done_bytes = 0
    with source.open() as file:
        # UTF-16 without a byte order mark can be valid UTF-8, but no header has a null character.
        if b"\0" in b"".join(file.readline(1 << 12).splitlines()[:1]):
            return 1
        file.seek(0)
        while True:
            piece = file.read(PIECE_BYTES)
            pending = decoder.getstate()[0]
            try:
                if pending or not piece.isascii():
                    decoder.decode(piece, final=not piece)
            except UnicodeDecodeError as error:
                return _line_at(source, "utf-8", done_bytes - len(pending) + error.start)
            if not piece:
                return None
            done_bytes += len(piece)


def text_pieces(source: TableSource, encoding: str) -> Iterator[tuple[bytes, int]]:
    """Yield (text as UTF-8 without a byte order mark, bytes of the source read so far). Raises `UnknownEncoding`.

    `encoding` is from `choose_encoding`, which has validated UTF-8.
    """
    decoder = codecs.getincrementaldecoder(encoding)()
    done_bytes = 0
    with source.open() as file:
        while piece := file.read(PIECE_BYTES):
            is_first = not done_bytes
            done_bytes += len(piece)
            try:
                is_last = done_bytes == source.size_bytes
                text = piece if encoding in UTF_8 else decoder.decode(piece, is_last).encode()
            except UnicodeError as error:
                unread_bytes = len(error.object) - error.start if isinstance(error, UnicodeDecodeError) else len(piece)
                line = _line_at(source, encoding, done_bytes - unread_bytes)
                raise undecodable(_place(source, line), encoding) from error
            yield text.removeprefix(codecs.BOM_UTF8) if is_first else text, done_bytes


def undecodable(place: str, encoding: str) -> UnknownEncoding:
    """The error for text that is not in this encoding. It quotes nothing, because the text may be private."""
    return UnknownEncoding(
        Message.error(
            "encoding-unknown",
            "{place} has text that is not {encoding}. Save it as UTF-8, or name its encoding, such as with "
            "{--read-as encoding=cp1252} (Western Europe), {--read-as encoding=cp1250} (Central Europe), "
            "{--read-as encoding=gb18030} (Simplified Chinese, also for GBK), {--read-as encoding=cp950} (Traditional "
            "Chinese, Big5) or {--read-as encoding=utf-16}",
            place=place,
            encoding=encoding,
        )
    )


def _place(source: TableSource, line: int) -> str:
    return Message.of("{file}, line {line},", file=source.name, line=line)


def _line_at(source: TableSource, encoding: str, offset: int) -> int:
    """The number of the line with this byte. Lines end in LF, or else in CR."""
    decoder = codecs.getincrementaldecoder(encoding)("replace")
    feeds = returns = 0
    with source.open() as file:
        while offset > 0 and (piece := file.read(min(offset, PIECE_BYTES))):
            offset -= len(piece)
            text = decoder.decode(piece)
            feeds += text.count("\n")
            returns += text.count("\r")
    return 1 + (feeds or returns)
