"""Finds the rows of a linkage's shared persons, and builds the table of a `match`.

Functions raise `LinkageError` and `TableError`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from node.ledger.contracts.linkages import IdKind
from node.linkage.errors import LinkageError
from node.linkage.ids import read_ids
from node.linkage.messages import decode_matches
from node.tables.matching import match_names
from node.tables.raw import Numbers, listed
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types


@dataclass(frozen=True, slots=True)
class MatchedRows:
    """All rows of a table."""

    numbers: Numbers
    keys: Sequence[str | None]
    """The key of each row's person, or None if the other member lacks that person."""


def matched_rows(
    source: TableSource, id_columns: Sequence[str], kinds: Sequence[IdKind], read_as: ReadAs, matches: bytes
) -> MatchedRows:
    """`matches` is the worker's result for this table."""
    ids = read_ids(source, id_columns, kinds, read_as)
    keys = decode_matches(matches)
    return MatchedRows(ids.numbers, [None if id_ is None else keys.get(id_) for id_ in ids.by_row])


def other_rows(rows: MatchedRows) -> Numbers:
    """The numbers of the rows without a match, including those without an id."""
    return rows.numbers[np.array([key is None for key in rows.keys])]


def kept_columns(
    source: TableSource, wanted: Sequence[str], id_columns: Sequence[str], key_column: str, read_as: ReadAs
) -> list[str]:
    """The table's names of the columns that a matched data set is to have besides its key."""
    names = column_names(source, read_as)
    ids = match_names(id_columns, names)
    kept = []
    for column in wanted:
        name = next(iter(match_names([column], names)), None)
        if name is None:
            raise LinkageError(f"{source.name} has no column {column}; it has {listed(names)}")
        if name in ids:
            raise LinkageError(f"{name} is part of the id, which the common key replaces: remove it from --columns")
        if match_names([key_column], [name]):
            raise LinkageError(f"{name} is the name of the new common key: remove it from --columns")
        kept.append(name)
    return list(dict.fromkeys(kept))


def keyed_table(
    source: TableSource, rows: MatchedRows, columns: Sequence[str], key_column: str, read_as: ReadAs, seed: bytes
) -> Any:
    """A `pyarrow.Table` of the shared persons' rows, in an order that says nothing about the source's.

    The rows are sorted by their keys, which are random. The secret `seed` shuffles the rows of one person.
    """
    keys = np.array([key for key in rows.keys if key is not None], dtype=object)
    numbers = rows.numbers[np.array([key is not None for key in rows.keys])]
    cells = {key_column: pa.array(keys, pa.string())}
    if columns:
        selected = _select(source, numbers, columns, read_as)
        cells |= {name: selected[name] for name in columns}
    shuffled = np.random.default_rng(int.from_bytes(seed)).permutation(len(keys))
    return pa.table(cells).take(shuffled).sort_by(key_column)


def _select(source: TableSource, numbers: Numbers, columns: Sequence[str], read_as: ReadAs) -> Any:
    table = open_rows(source, columns=columns, only=True, read_as=read_as)
    parts = []
    for batch in table.batches:
        at = np.minimum(np.searchsorted(numbers, batch.rows), len(numbers) - 1)
        cells = batch.cells.filter(pa.array(numbers[at] == batch.rows))
        # This drops the file's metadata and dictionaries, which describe the other rows too.
        parts.append(pa.table({name: plain(cells[name]) for name in columns}))
    selected = pa.concat_tables(parts)
    if selected.num_rows != len(numbers):
        raise LinkageError(f"cannot tell which lines of {source.name} are rows. Remove its totals and footnotes")
    return with_lossless_types(selected, table.types, has_zones=True)
