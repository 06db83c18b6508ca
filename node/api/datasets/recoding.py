"""Converts a table's text to UTF-8 for the vault, so that no later reader, here or elsewhere, needs its encoding."""

import codecs
import io
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import chain
from pathlib import Path

import numpy as np

from node.app.consent.datasets.copies import identity_of
from node.base.messages import Message
from node.base.table_formats import STATISTICAL_KINDS, plain_suffix, table_stem
from node.edge.databases.scratch import ScratchFile
from node.edge.storage import make_private_folder
from node.edge.vault import SourceRefused, Stream
from node.edge.vault.sources import inspect_table, kind_by_name, require_column_count
from node.tables import ReadAs, TableError, TableSource, file_source, open_rows, parse_read_as
from node.tables.compressed import unpacked
from node.tables.encoding import UTF_8, choose_encoding, text_pieces
from node.tables.errors import UnknownEncoding
from node.tables.removal import copy_rows


def needs_recoding(path: Path, read_as: Sequence[str]) -> bool:
    """Whether the file reads differently without the hints about its encoding. Blocks. Raises `SourceRefused`."""
    try:
        source, hints = file_source(path), parse_read_as(read_as)
        if source.kind == "csv":
            return choose_encoding(unpacked(source), hints) not in UTF_8
        if source.kind not in STATISTICAL_KINDS:
            return False
        if not hints.encoding:
            with suppress(UnknownEncoding):
                open_rows(source)
                return False
    except TableError as error:
        raise SourceRefused(str(error)) from error
    return True


@contextmanager
def recoded(path: Path, read_as: Sequence[str], scratch: Path) -> Iterator[tuple[Stream, tuple[str, ...]]]:
    """Yield the table in UTF-8, and notes. It stays encrypted. Raises `SourceRefused`."""
    found = inspect_table(path, kind_by_name(path.name) or "", read_as)
    require_column_count(path, found.columns)
    make_private_folder(scratch)
    files: list[ScratchFile] = []

    def store(kind: str, pieces: Iterable[bytes]) -> TableSource:
        files.append(file := stack.enter_context(ScratchFile(scratch)))
        buffered = io.BufferedWriter(file, 1 << 20)
        buffered.writelines(pieces)
        buffered.detach()
        return TableSource(path.name, kind, file.size_bytes, file.open)

    with ExitStack() as stack:
        try:
            source, hints = unpacked(file_source(path)), parse_read_as(read_as)
            if source.kind == "csv":
                copy, suffix = store("csv", _marked_text(source, hints)), plain_suffix(path.name)
                note = Message.finding("stored-as-unicode", "{file} is stored as UTF-8", file=path.name)
            else:
                numbers = np.arange(1, open_rows(source, read_as=hints).count + 1)
                copy, suffix = copy_rows(source, numbers, hints, store), ".parquet"
                note = Message.finding("stored-as-parquet", "{file} is stored as Parquet", file=path.name)
        except TableError as error:
            raise SourceRefused(str(error)) from error
        name = table_stem(path.name) + suffix
        content = Stream(
            name,
            copy.kind,
            found.columns,
            copy.size_bytes,
            files[-1].read_at,
            identity_of(path),
            extras=found.extras,
            row_count=found.row_count,
        )
        yield content, (*found.notes, note)


def _marked_text(source: TableSource, hints: ReadAs) -> Iterator[bytes]:
    """With the byte order mark, the copy is read correctly even if its owner repeats the original's hint."""
    pieces = text_pieces(source, choose_encoding(source, hints))
    return chain([codecs.BOM_UTF8], (piece for piece, _ in pieces))
