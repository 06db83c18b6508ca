"""Builds the table of a `match`: the shared persons' rows, with keys instead of ids.

The peer chooses those rows, and all members see the table's size and types. So both are derived from the whole source.

Functions raise `LinkageError` and `TableError`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
from pyarrow import parquet

from node.analytics.linkage.errors import LinkageError
from node.analytics.linkage.ids import Ids
from node.base.messages import Message
from node.tables.matching import match_names
from node.tables.raw import Numbers, listed
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types

_SPARE_BYTES: Final = 1 << 15
_SPARE_VALUE_BYTES: Final = 3
"""In another order, the marks of missing values and of list ends may take this much more for each value."""


@dataclass(frozen=True, slots=True, repr=False)
class KeyedRows:
    """The rows of the shared persons, in the table's order."""

    all_numbers: Numbers
    """The number of each of the table's rows."""
    positions: list[int]
    keys: list[str]
    ids: dict[str, str]
    """The normalized id of each key."""


@dataclass(frozen=True, slots=True, repr=False)
class KeyedFile:
    """A Parquet file that is padded with zeros before its footer."""

    types: dict[str, str]
    size_bytes: int
    pages: bytes
    footer: bytes

    def write_to(self, path: Path) -> None:
        """The padding is a hole, so it takes no memory in an in-memory file."""
        with path.open("wb") as file:
            file.write(self.pages)
            file.seek(self.size_bytes - len(self.footer))
            file.write(self.footer)


def keyed_rows(ids: Ids, positions: Sequence[int], keys: Sequence[bytes]) -> KeyedRows:
    """The worker's result for the table with these ids."""
    # Without a letter in front, a reader could take a key for a number.
    pairs = sorted((int(at), f"k{key.hex()}") for at, key in zip(positions, keys, strict=True))
    id_by_key = {key: str(ids.by_row[at]) for at, key in pairs}
    return KeyedRows(ids.numbers, [at for at, _ in pairs], [key for _, key in pairs], id_by_key)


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
            raise LinkageError(
                Message.of(
                    "{name} has no column {column}; it has {columns}",
                    name=source.name,
                    column=column,
                    columns=listed(names),
                )
            )
        if name in ids:
            raise LinkageError(
                Message.of(
                    "{column} is part of the id, which the common key replaces: remove it from --columns", column=name
                )
            )
        if match_names([key_column], [name]):
            raise LinkageError(
                Message.of("{column} is the name of the new common key: remove it from --columns", column=name)
            )
        kept.append(name)
    return list(dict.fromkeys(kept))


def keyed_file(
    source: TableSource, rows: KeyedRows, columns: Sequence[str], key_column: str, read_as: ReadAs, seed: bytes
) -> KeyedFile:
    """The shared persons' rows, in an order that says nothing about the source's. There must be at least one.

    The rows are sorted by their keys, which are random. The secret `seed` shuffles the rows of one person.
    """
    # All rows are converted, so that an error doesn't reveal which persons are shared.
    cells, types = _read_all(source, rows.all_numbers, columns, read_as)
    everyone = pa.table({key_column: pa.repeat(rows.keys[0], len(rows.all_numbers)), **cells})
    size_bytes = _size_for_any_rows(everyone)
    shared = everyone.take(rows.positions).set_column(0, key_column, pa.array(rows.keys, pa.string()))
    shuffled = np.random.default_rng(int.from_bytes(seed)).permutation(len(rows.keys))
    file = pa.BufferOutputStream()
    _write(shared.take(shuffled).sort_by(key_column), file)
    content = file.getvalue().to_pybytes()
    assert len(content) <= size_bytes, "some rows take no more room than all"
    footer_at = len(content) - 8 - int.from_bytes(content[-8:-4], "little")
    return KeyedFile({key_column: "string", **types}, size_bytes, content[:footer_at], content[footer_at:])


def _read_all(
    source: TableSource, numbers: Numbers, columns: Sequence[str], read_as: ReadAs
) -> tuple[dict[str, Any], dict[str, str]]:
    """The cells and the type of each column."""
    if not columns:
        return {}, {}
    table = open_rows(source, columns=columns, only=True, read_as=read_as)
    parts = []
    for batch in table.batches:
        at = np.minimum(np.searchsorted(numbers, batch.rows), len(numbers) - 1)
        cells = batch.cells.filter(pa.array(numbers[at] == batch.rows))
        # This drops the file's metadata and dictionaries, which describe the other rows too.
        parts.append(pa.table({name: plain(cells[name]) for name in columns}))
    whole = pa.concat_tables(parts)
    if whole.num_rows != len(numbers):
        raise LinkageError(
            Message.of("cannot tell which lines of {file} are rows. Remove its totals and footnotes", file=source.name)
        )
    whole = with_lossless_types(whole, table.types, has_zones=True)
    return {name: whole[name] for name in columns}, {name: table.types[name] for name in columns}


def _size_for_any_rows(table: Any) -> int:
    """A power of two that holds any of the table's rows, in any order."""
    counter = pa.MockOutputStream()
    metadata = _write(table, counter)
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    values = sum(group.column(at).num_values for group in groups for at in range(group.num_columns))
    page_headers_bytes = counter.size() // 64
    needed = counter.size() + page_headers_bytes + values * _SPARE_VALUE_BYTES + _SPARE_BYTES
    return 1 << int(needed).bit_length()


def _write(table: Any, file: Any) -> Any:
    """Returns the file's metadata. With compression or dictionaries, some rows could take more room than all."""
    collected: list[Any] = []
    parquet.write_table(
        table,
        file,
        compression="none",
        use_dictionary=False,
        write_statistics=False,
        write_page_checksum=True,
        metadata_collector=collected,
    )
    return collected[0]
