"""Detects a text file's encoding and streams it as UTF-8.

UTF-8 and UTF-16 are detected reliably. Anything else is a legacy code page; Windows-1252 is assumed only if the decoded
text looks plausible.
"""

import codecs
import re
from collections.abc import Iterator
from typing import BinaryIO

from node.tables.errors import TableError
from node.tables.sources import TableSource

PIECE_BYTES = 2 << 20
_BOMS = (
    # Must precede UTF-16, whose little-endian BOM is a prefix of UTF-32's.
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_WESTERN = "cp1252"
_MOJIBAKE = re.compile(
    # How other encodings look when read as Windows-1252: a symbol or a capital inside a word, or many accents in a row.
    "[a-zß-ÿ][‚„”…ˆ‡™³¹¿£§†‰‹›¥¦¬®©¤±×÷][a-zß-ÿ]|[a-zß-ÿ][ŽŠŸŒ]|[^\x00-\x7f]{4}"  # noqa: RUF001
    # UTF-8 that was cut or joined with something else.
    "|[ÂÃ][€‚ƒ„…†‡ˆ‰Š‹ŒŽ‘’“”•–—˜™š›œžŸ\xa0-¿]"  # noqa: RUF001
    # ö and ü in Mac Roman. Some Slavic names have š between consonants, but only after r and l.
    "|Ÿ[a-zß-ÿ]|[B-DF-HJKMNP-TV-Zb-df-hjkmnpqstv-z]š[b-df-hj-np-tv-z]"
)


def find_encoding(source: TableSource) -> str:
    """Return the Python codec name for the file. Raises `TableError` if the user must specify it."""
    with source.open() as file:
        head = file.read(1 << 12)
        for bom, name in _BOMS:
            if head.startswith(bom):
                return name
        if (utf_16 := _detect_bomless_utf_16(head)) is not None:
            return utf_16
        file.seek(0)
        return _detect_8_bit_encoding(source, file)


def text_pieces(source: TableSource, encoding: str) -> Iterator[tuple[bytes, int]]:
    """Yield (text as UTF-8 without a byte order mark, bytes of the source read so far). Raises `TableError`."""
    decoder = codecs.getincrementaldecoder(encoding)()
    plain = encoding in ("utf-8", "utf-8-sig")
    with source.open() as file:
        if encoding == "utf-8-sig":
            file.seek(len(codecs.BOM_UTF8))
        read = 0
        while piece := file.read(PIECE_BYTES):
            read += len(piece)
            if plain:
                yield piece, read
                continue
            try:
                yield decoder.decode(piece).encode(), read
            except UnicodeError as error:
                raise TableError(f"{source.name} has text that is not {encoding}: {ENCODING_ADVICE}") from error


ENCODING_ADVICE = (
    "save it as UTF-8, or specify its encoding with --read-as encoding=NAME "
    "(such as encoding=cp1250 or encoding=mac_roman)"
)


def decode_undeclared(content: bytes) -> str:
    """Decode one text as UTF-8, or else as Windows-1252 if that looks plausible. Raises `UnicodeError`."""
    try:
        return content.decode()
    except UnicodeDecodeError:
        if _MOJIBAKE.search(text := content.decode(_WESTERN)):
            raise
        return text


def _detect_bomless_utf_16(head: bytes) -> str | None:
    """Recognise UTF-16 without a byte order mark: in mostly Latin text every other byte is zero."""
    for name, zeros in (("utf-16-le", head[1::2]), ("utf-16-be", head[::2])):
        if len(head) >= 4 and zeros.count(0) > len(zeros) // 2:
            return name
    return None


def _detect_8_bit_encoding(source: TableSource, file: BinaryIO) -> str:
    decoder = codecs.getincrementaldecoder("utf-8")()
    seen_utf_8 = False
    while piece := file.read(PIECE_BYTES):
        if piece.isascii() and not decoder.getstate()[0]:
            continue
        try:
            seen_utf_8 |= not decoder.decode(piece).isascii()
        except UnicodeDecodeError:
            break
    else:
        if not decoder.getstate()[0]:
            return "utf-8"
    if seen_utf_8:
        raise TableError(f"{source.name} mixes UTF-8 with another encoding: {ENCODING_ADVICE}")
    file.seek(0)
    while piece := file.read(PIECE_BYTES):
        try:
            is_garbled = not piece.isascii() and _MOJIBAKE.search(piece.decode(_WESTERN)) is not None
        except UnicodeDecodeError:
            is_garbled = True
        if is_garbled:
            raise TableError(f"{source.name} has text that is neither UTF-8 nor Windows-1252: {ENCODING_ADVICE}")
    return _WESTERN
