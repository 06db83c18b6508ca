"""Reads a list of person ids, and finds those persons' rows in a table. Messages may quote ids."""

import io
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.table_formats import TABLE_KINDS
from node.tables.encoding import find_encoding, text_pieces
from node.tables.errors import TableError
from node.tables.layout import SEPARATORS, is_na
from node.tables.matcher import EXACT_INTEGER_MAX, cell_texts, match_ids
from node.tables.matching import match_names
from node.tables.normalization import BLANKS
from node.tables.raw import Numbers, listed
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.sources import TableSource, file_source
from node.tables.typed import plain

_ROUNDED: Final = re.compile(r"-?[0-9](\.[0-9]{1,14})?[eE]\+0?(1[1-9]|[2-9][0-9])")
"""From 10¹¹ on, Excel writes numbers in this form, and drops digits."""
_EXACT_MAX: Final = {pa.float16(): 2**11, pa.float32(): 2**24, pa.float64(): EXACT_INTEGER_MAX}
_LOST_DIGITS: Final = "are floating-point numbers that may have lost digits; export them as integers or text"


@dataclass(frozen=True, slots=True)
class Matches:
    """The rows of some persons."""

    numbers: Numbers
    """The number of each of the table's rows."""
    is_listed: np.ndarray[Any, np.dtype[np.bool_]]
    """For each row, whether it has one of the ids."""
    found: frozenset[str]
    """The ids that have a row."""
    notes: tuple[str, ...]


def read_ids(path: Path, column: str) -> list[str]:
    """The ids in a file that has one on each line, or in a table that has the column. Raises `TableError`."""
    source = file_source(path) if path.suffix.lower() in TABLE_KINDS else replace(_any_file(path), kind="csv")
    if source.kind != "csv":
        return clean_ids(_read_column(source, column, AUTO_DETECT)[1], source.name)
    text = b"".join(piece for piece, _ in text_pieces(source, find_encoding(source))).decode(errors="replace")
    lines = [line.strip(BLANKS + SEPARATORS + "\n\x1a") for line in io.StringIO(text, newline=None)]
    if not any(separator in line for line in lines for separator in SEPARATORS):
        ids = [line.removeprefix('"').removesuffix('"') for line in lines]
        return clean_ids((id_ for id_ in ids if not match_names([column], [id_.lstrip("\ufeff")])), source.name)
    try:
        texts = _read_column(source, column, AUTO_DETECT)[1]
    except TableError as error:
        raise TableError(f"{error}\nWrite one id on each line, or use a table with the column {column}") from error
    return clean_ids(texts, source.name)


def clean_ids(texts: Iterable[str | None], name: str) -> list[str]:
    """The distinct ids without blanks around them. Raises `TableError` if there is none, or one is unusable."""
    ids = list(filter(None, dict.fromkeys(text and text.strip(BLANKS + "\ufeff") for text in texts)))
    if not ids:
        raise TableError(f"{name} has no ids: write one on each line")
    if any(map(_ROUNDED.fullmatch, ids)):
        raise TableError(f"the ids in {name} {_LOST_DIGITS}")
    if markers := list(filter(is_na, ids)):
        raise TableError(f"{name} has {markers[0]!r}, which marks a missing value and is not an id: remove it")
    return ids


def find_persons(source: TableSource, column: str, ids: Sequence[str], read_as: ReadAs = AUTO_DETECT) -> Matches:
    """Find the rows whose cell in the column matches one of the ids. Raises `TableError`."""
    numbers, texts = _read_column(source, column, read_as)
    distinct = list(filter(None, dict.fromkeys(texts)))
    if any(map(_ROUNDED.fullmatch, distinct)):
        raise TableError(f"the ids in column {column} of {source.name} {_LOST_DIGITS}")
    pairs, similar = match_ids(ids, distinct)
    matched, notes = {text for _, text in pairs}, []
    if respelled := [f"{id_!r} matches {text!r}" for id_, text in pairs if id_ != text]:
        notes.append(f"some ids have another spelling in {source.name}: {listed(respelled, 'ids')}")
    if similar:
        notes.append(
            f"WARNING: {source.name} spells some ids in several ways, which count as different persons. These stay, "
            f"unless you list them too: {listed(list(map(repr, similar)), 'ids')}"
        )
    if unknown := sum(not text or is_na(text) for text in texts):
        notes.append(f"WARNING: rows without an id cannot be matched, and stay. {source.name} has {unknown:,}")
    is_listed = np.fromiter((text in matched for text in texts), np.bool_, len(texts))
    return Matches(numbers, is_listed, frozenset(id_ for id_, _ in pairs), tuple(notes))


def _any_file(path: Path) -> TableSource:
    if not path.is_file():
        raise TableError(f"cannot read {path}: it is not a file")
    return TableSource(path.name, "csv", path.stat().st_size, lambda: path.open("rb"))


def _read_column(source: TableSource, column: str, read_as: ReadAs) -> tuple[Numbers, list[str | None]]:
    """Each row's number and id. Value labels don't replace the ids."""
    rows = open_rows(source, columns=[column], texts={column: ()}, only=True, read_as=replace(read_as, codes=True))
    if column not in rows.names:
        raise TableError(f"{source.name} has no column {column}; it has {listed(column_names(source, read_as))}")
    if rows.broken is not None:
        raise TableError(f"{source.name}, row {rows.broken.row}: {rows.broken.reason}")
    numbers, texts = [], list[str | None]()
    for batch in rows.batches:
        cells, exact_max = plain(batch.cells[column]), _EXACT_MAX.get(batch.cells[column].type)
        if column in rows.rounded or (exact_max and (pc.max(pc.abs(cells)).as_py() or 0) >= exact_max):
            raise TableError(f"the ids in column {column} of {source.name} {_LOST_DIGITS}")
        if pa.types.is_nested(cells.type):
            raise TableError(f"column {column} of {source.name} has type {cells.type}, but ids are numbers or text")
        is_binary = pa.types.is_binary(cells.type) or pa.types.is_fixed_size_binary(cells.type)
        numbers.append(batch.rows)
        texts += [cell and cell.hex() for cell in cells.to_pylist()] if is_binary else cell_texts(cells)
    return np.concatenate(numbers), texts
