"""Writes the table of a new data set, in the worker. Functions raise `LinkageError`, `TableError` and `OSError`."""

import json
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

import numpy as np

from node.analytics.linkage.ids import ids_of, loosened
from node.analytics.linkage.messages import KEY_BYTES, KEY_COLUMN, Built, IdTable
from node.analytics.linkage.tables import kept_columns, keyed_file, keyed_rows
from node.tables import TableSource, file_source, open_rows, parse_read_as
from node.tables.removal import copy_rows


def require_kept_columns(table: IdTable) -> None:
    """Raise what `write_matched` would about its columns, before the linkage spends any quota."""
    if not table.kept_columns:
        return
    source = file_source(Path(table.path))
    read_as = parse_read_as(table.read_as)
    columns = kept_columns(source, table.kept_columns, table.columns, KEY_COLUMN, read_as)
    # This fails for a column whose format is ambiguous.
    open_rows(source, columns=columns, only=True, read_as=read_as)


def write_deduplicated(table: IdTable, positions: Sequence[int], output: Path) -> Built:
    """Copy the table without the rows at these positions. The copy is padded to the table's size."""
    source = file_source(Path(table.path))
    read_as = parse_read_as(table.read_as)

    def write(kind: str, pieces: Iterable[bytes]) -> TableSource:
        with output.open("wb") as file:
            file.writelines(pieces)
        return TableSource(source.name, kind, output.stat().st_size, lambda: output.open("rb"))

    numbers = ids_of(table).numbers
    kept = np.delete(numbers, np.asarray(positions, np.int64))
    if not len(kept):
        return Built(rows=0)
    return Built(rows=len(kept), kind=copy_rows(source, kept, read_as, write).kind)


def write_matched(
    table: IdTable, positions: Sequence[int], keys: bytes, seed: bytes, output: Path, excluded: Collection[str] = ()
) -> tuple[Built, bytes]:
    """Write the kept columns of the rows at these positions, each with its key instead of its id.

    The size and the column types are the same for any rows. Also returns the id of each key, as a JSON object.
    """
    if not positions:
        return Built(rows=0), b""
    source = file_source(Path(table.path))
    read_as = parse_read_as(table.read_as)
    columns = kept_columns(source, table.kept_columns, table.columns, KEY_COLUMN, read_as)
    common_keys = [keys[start : start + KEY_BYTES] for start in range(0, len(keys), KEY_BYTES)]
    ids = ids_of(table)
    skipped = {None, *(loosened(id_, table.kinds) for id_ in excluded)}
    kept = {at: key for at, key in zip(positions, common_keys, strict=True) if ids.by_row[at] not in skipped}
    if not kept:
        return Built(rows=0), b""
    shared = keyed_rows(ids, list(kept), list(kept.values()))
    file = keyed_file(source, shared, columns, KEY_COLUMN, read_as, seed)
    file.write_to(output)
    return Built(rows=len(kept), kind="parquet", types=file.types), json.dumps(shared.ids).encode()
