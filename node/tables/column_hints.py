"""Matches the `--read-as` hints that name a column with the columns of a file."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches

from node.tables.errors import TableError
from node.tables.matching import match_names
from node.tables.read_as import ReadAs, parse_number


@dataclass(frozen=True, slots=True)
class ColumnHints:
    """The hints by column, with the names spelled as in the file."""

    missing: Mapping[str, Sequence[str]]
    excel_dates: frozenset[str]

    def notes(self, columns: Sequence[str]) -> list[str]:
        """Describe how these columns are read."""
        codes = [(name, ", ".join(self.missing[name])) for name in columns if name in self.missing]
        return [
            *(f"read as missing in {name}: {listed}" for name, listed in codes),
            *(f"numbers in {name} are read as Excel serial dates" for name in columns if name in self.excel_dates),
        ]


def resolve_hints(file: str, names: Sequence[str], read_as: ReadAs) -> ColumnHints:
    """Raises `TableError` if a hint names no column of the file, or a value is declared both missing and real."""
    missing: dict[str, list[str]] = {}
    for column, code in read_as.missing:
        codes = missing.setdefault(_column_named(file, names, column), [])
        codes += [code] * (code not in codes)
    for column, value in read_as.real:
        if value in map(parse_number, missing.get(_column_named(file, names, column), ())):
            raise TableError(f"{value:.15g} in {column} is declared both missing and real: remove one of the options")
    return ColumnHints(missing, frozenset(_column_named(file, names, column) for column in read_as.excel_dates))


def _column_named(file: str, names: Sequence[str], column: str) -> str:
    if matching := match_names([column], names):
        return next(iter(matching))
    closest = "".join(f"; the closest one is {name!r}" for name in get_close_matches(column, names, n=1, cutoff=0))
    raise TableError(f"{file} has no column {column!r}, which --missing, --real or --read-as names{closest}")
