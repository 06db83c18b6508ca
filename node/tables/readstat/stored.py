"""Keeps the variables of an SPSS, Stata or SAS file in a Parquet file, so that it is read as the original was.

Other programs see labels and dates. The stored values behind those are in extra columns.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

import pyarrow as pa
import pyarrow.compute as pc
from pydantic import TypeAdapter, ValidationError

from node.base.table_formats import STATISTICAL_KINDS
from node.tables.errors import TableError
from node.tables.parquet import read_parquet
from node.tables.raw import Numbers, RawTable
from node.tables.read_as import ReadAs
from node.tables.readstat.dates import date_format
from node.tables.readstat.parser import StatisticalFile, Variable
from node.tables.sources import TableSource

METADATA_KEY: Final = b"lepton.variables"


@dataclass(frozen=True, slots=True)
class _Entry:
    variable: Variable
    """Without its value labels, because JSON has no numeric keys."""
    labels: list[tuple[float | str, str]]
    column: str
    """The column with the stored values."""


_HEADER: Final = TypeAdapter(
    tuple[Literal["sav", "dta", "sas7bdat", "xpt"], list[_Entry]], config={"defer_build": True}
)


class StoredVariables:
    """Stands in for a `StatisticalFile`. `table` is the Parquet file. Raises `TableError`."""

    def __init__(self, source: TableSource, table: RawTable) -> None:
        self._table, self._error = table, TableError(f"{source.name} has damaged variable labels: copy it again")
        try:
            kind, self._entries = _HEADER.validate_json(table.metadata[METADATA_KEY])
        except ValidationError as error:
            raise self._error from error
        self.kind: str = kind
        self.variables = tuple(replace(entry.variable, value_labels=dict(entry.labels)) for entry in self._entries)
        columns = {entry.column for entry in self._entries}
        is_typed = all(
            isinstance(code, str) == (variable.storage == "string")
            for variable in self.variables
            for code in variable.value_labels
        )
        if not (is_typed and 0 < len(columns) == len(self._entries) and columns <= set(table.names)):
            raise self._error

    def chunks(self) -> Iterator[list[Any]]:
        for batch in self._table.batches():
            try:
                yield [
                    batch.cells[entry.column].cast(pa.string() if entry.variable.storage == "string" else pa.float64())
                    for entry in self._entries
                ]
            except (pa.ArrowException, KeyError) as error:
                raise self._error from error


def open_variables(source: TableSource, read_as: ReadAs) -> StatisticalFile | StoredVariables | None:
    """The variables of an SPSS, Stata or SAS file, or of its Parquet copy; None for other tables."""
    if source.kind in STATISTICAL_KINDS:
        return StatisticalFile(source, read_as)
    table = read_parquet(source) if source.kind == "parquet" else None
    return StoredVariables(source, table) if table is not None and METADATA_KEY in table.metadata else None


def with_stored_values(cells: Any, file: StatisticalFile | StoredVariables, kept: Numbers) -> Any:
    """Some rows of a `pyarrow.Table` that has all rows of the file, with what `StoredVariables` needs for those."""
    entries, chunks, cells = [], list(file.chunks()), cells.take(kept - 1)
    for index, variable in enumerate(file.variables):
        column, labels = variable.name, []
        if variable.value_labels or date_format(file.kind, variable.format) is not None:
            column = _unused(f"{column} (stored)", cells.column_names)
            cells = cells.append_column(column, pa.chunked_array([chunk[index] for chunk in chunks]).take(kept - 1))
            used = set(pc.unique(cells[column]).to_pylist())
            labels = [(code, label) for code, label in variable.value_labels.items() if code in used]
        entries.append(_Entry(replace(variable, value_labels={}), labels, column))
    return cells.replace_schema_metadata(
        {METADATA_KEY: _HEADER.dump_json(_HEADER.validate_python((file.kind, entries)))}
    )


def _unused(name: str, taken: Sequence[str]) -> str:
    return _unused(f"{name}_", taken) if name in taken else name
