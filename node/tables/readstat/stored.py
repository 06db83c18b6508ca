"""Keeps the variables of an SPSS, Stata or SAS file in a Parquet file, so that it is read as the original was.

Other programs see labels and dates. The stored values behind those are in extra columns.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

import pyarrow as pa
from pydantic import TypeAdapter, ValidationError

from node.tables.errors import TableError
from node.tables.raw import RawTable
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


_HEADER: Final = TypeAdapter(tuple[Literal["sav", "dta", "sas7bdat", "xpt"], list[_Entry]])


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


def with_stored_values(cells: Any, file: StatisticalFile | StoredVariables) -> Any:
    """Add what `StoredVariables` needs to a `pyarrow.Table` that has all rows of the file, as they are read."""
    entries, chunks = [], list(file.chunks())
    for index, variable in enumerate(file.variables):
        column = variable.name
        if variable.value_labels or date_format(file.kind, variable.format) is not None:
            column = _unused(f"{column} (stored)", cells.column_names)
            cells = cells.append_column(column, pa.chunked_array([chunk[index] for chunk in chunks]))
        entries.append(_Entry(replace(variable, value_labels={}), list(variable.value_labels.items()), column))
    return cells.replace_schema_metadata(
        {METADATA_KEY: _HEADER.dump_json(_HEADER.validate_python((file.kind, entries)))}
    )


def _unused(name: str, taken: Sequence[str]) -> str:
    return _unused(f"{name}_", taken) if name in taken else name
