"""Builds the table of a `match`: the shared persons' rows, with keys instead of ids.

Functions raise `LinkageError` and `TableError`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from node.linkage.errors import LinkageError
from node.linkage.ids import Ids
from node.tables.matching import match_names
from node.tables.raw import Numbers, listed
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types


@dataclass(frozen=True, slots=True, repr=False)
class KeyedRows:
    """The rows of the shared persons, in the table's order."""

    numbers: Numbers
    keys: list[str]
    ids: dict[str, str]
    """The normalized id of each key."""


def keyed_rows(ids: Ids, positions: Sequence[int], keys: Sequence[bytes]) -> KeyedRows:
    """The worker's result for the table with these ids."""
    # Without a letter in front, a reader could take a key for a number.
    pairs = sorted((int(at), f"k{key.hex()}") for at, key in zip(positions, keys, strict=True))
    numbers = ids.numbers[[at for at, _ in pairs]]
    return KeyedRows(numbers, [key for _, key in pairs], {key: str(ids.by_row[at]) for at, key in pairs})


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
    source: TableSource, rows: KeyedRows, columns: Sequence[str], key_column: str, read_as: ReadAs, seed: bytes
) -> Any:
    """A `pyarrow.Table` of the shared persons' rows, in an order that says nothing about the source's.

    The rows are sorted by their keys, which are random. The secret `seed` shuffles the rows of one person.
    """
    cells = {key_column: pa.array(rows.keys, pa.string())}
    if columns:
        selected = _select(source, rows.numbers, columns, read_as)
        cells |= {name: selected[name] for name in columns}
    shuffled = np.random.default_rng(int.from_bytes(seed)).permutation(len(rows.keys))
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
