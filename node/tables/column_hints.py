"""Matches the `--read-as` hints that name a column with the columns of a file."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches

from node.base.messages import Message
from node.tables.errors import TableError
from node.tables.matching import match_names
from node.tables.read_as import ReadAs, parse_number


@dataclass(frozen=True, slots=True)
class ColumnHints:
    """The hints by column, with the names spelled as in the file."""

    missing: Mapping[str, Sequence[str]]
    excel_dates: frozenset[str]

    def notes(self, columns: Sequence[str], unmatched: Collection[tuple[str, str]]) -> list[str]:
        """Describe how these columns are read. `unmatched` has (column, code) for the codes that no cell has."""
        notes = []
        for name in columns:
            if codes := [code for code in self.missing.get(name, ()) if (name, code) not in unmatched]:
                notes.append(
                    Message.finding(
                        "format-detected", "read as missing in {column}: {codes}", column=name, codes=", ".join(codes)
                    )
                )
        notes += [describe_unmatched(name, code) for name, code in unmatched]
        for name in columns:
            if name in self.excel_dates:
                notes.append(
                    Message.finding(
                        "format-detected", "numbers in {column} are read as Excel serial dates", column=name
                    )
                )
        return notes


def describe_unmatched(column: str, code: str) -> str:
    """The note about a `--missing` option that has no effect."""
    return Message.finding(
        "hint-unused",
        "no cell of {column} is {code!r}, so declaring it as missing has no effect",
        column=column,
        code=code,
    )


def resolve_hints(file: str, names: Sequence[str], read_as: ReadAs) -> ColumnHints:
    """Raises `TableError` if a hint names no column of the file, or a value is declared both missing and real."""
    missing: dict[str, list[str]] = {}
    for column, code in read_as.missing:
        codes = missing.setdefault(_column_named(file, names, column), [])
        if code not in codes:
            codes.append(code)
    for column, value in read_as.real:
        if value in map(parse_number, missing.get(_column_named(file, names, column), ())):
            raise TableError(
                Message.of(
                    "{value:.15g} in {column} is declared both missing and real: remove one of the options",
                    value=value,
                    column=column,
                )
            )
    return ColumnHints(missing, frozenset(_column_named(file, names, column) for column in read_as.excel_dates))


def _column_named(file: str, names: Sequence[str], column: str) -> str:
    if matching := match_names([column], names):
        return next(iter(matching))
    closest = Message(
        *(
            Message.of("; the closest one is {name}", name=repr(name))
            for name in get_close_matches(column, names, n=1, cutoff=0)
        )
    )
    raise TableError(
        Message.of(
            "{file} has no column {column}, which --missing, --real or --read-as names{closest}",
            file=file,
            column=repr(column),
            closest=closest,
        )
    )
