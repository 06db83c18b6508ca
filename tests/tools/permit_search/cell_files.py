"""Writes files in which each cell names its column, person and batch, and finds those cells in any bytes."""

import io
import re
from typing import NamedTuple

import pyarrow as pa
from pyarrow import parquet

ID, INDEX, TITLE = "id", "index", "title"
HIDDEN = frozenset([INDEX, TITLE])
"""The parts of a CSV file that a reader skips. A name with a dot is a nested field, which needs Parquet."""
NOBODY = 0
_CELL = re.compile(r"cell_([a-z.]+)_(\d+)_(\d+)")
_INDEX_CELL = re.compile(r"^9(\d{3})(\d{3}),", re.MULTILINE)
"""Only ascending numbers make an index."""


class Cell(NamedTuple):
    column: str
    person: int
    batch: int
    """The number of the file that brought it. An id has 0, because joins compare it."""

    def __str__(self):
        if self.column == INDEX:
            return f"9{self.person:03}{self.batch:03}"
        return f"cell_{self.column}_{self.person}_{self.batch}"


def id_of(person):
    return str(Cell(ID, person, 0))


def write_table(folder, id_column, columns, persons, batch):
    """Returns the file. `columns` may name hidden parts or nested fields, but not both."""
    cells = {name: [str(Cell(name, person, batch)) for person in persons] for name in sorted(columns - {ID, TITLE})}
    table = {id_column: [id_of(person) for person in persons], **cells}
    if any("." in name for name in columns):
        return _write_parquet(folder / "extract.parquet", table)
    if INDEX in table:
        table = {"": table.pop(INDEX), **table}
    lines = [",".join(row) for row in (table, *zip(*table.values(), strict=True))]
    if TITLE in columns:
        lines[:0] = [f"Extract {Cell(TITLE, NOBODY, batch)}", ""]
    file = folder / "extract.csv"
    file.write_text("\n".join(lines) + "\n")
    return file


def cells_in(content):
    """Those anywhere in a text file, or in the pages and metadata of a Parquet file."""
    text = content.decode(errors="replace")
    if content.startswith(b"PAR1"):
        pages = parquet.read_table(io.BytesIO(content))
        text = f"{pages.to_pydict()} {pages.schema.metadata}"
    found = [*_CELL.findall(text), *((INDEX, *numbers) for numbers in _INDEX_CELL.findall(text))]
    return {Cell(column, int(person), int(batch)) for column, person, batch in found}


def _write_parquet(file, table):
    nested = {name: table.pop(name) for name in list(table) if "." in name}
    (parent,) = {name.partition(".")[0] for name in nested}
    fields = [name.partition(".")[2] for name in nested]
    table[parent] = pa.StructArray.from_arrays([pa.array(values) for values in nested.values()], fields)
    parquet.write_table(pa.table(table), file)
    return file
