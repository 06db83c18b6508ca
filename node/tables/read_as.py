"""Parses `--read-as`, which resolves ambiguities in a file's format."""

import codecs
from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.tables.errors import TableError

HELP = (
    "How to read an ambiguous file: decimal-comma, decimal-point, day-first, month-first, "
    "separator=CHARACTER (or tab), encoding=NAME, sheet=NAME, unit=TEXT (stripped from numbers). May be repeated."
)


@dataclass(frozen=True, slots=True)
class ReadAs:
    """The user's format overrides. None means auto-detect."""

    decimal: str | None = None
    """`.` or `,`."""
    day_first: bool | None = None
    """Whether 01/02/2024 is the first of February."""
    separator: str | None = None
    encoding: str | None = None
    """A Python codec name."""
    sheet: str | None = None
    """The sheet of a workbook; if None, the first visible one with a table."""
    units: tuple[str, ...] = ()
    """Units to strip from numbers, such as kg and %."""


AUTO_DETECT = ReadAs()


def parse_read_as(options: Sequence[str]) -> ReadAs:
    """Parse the option's values, which `HELP` lists. Raises `TableError`."""
    read_as = ReadAs()
    for option in options:
        name, _, value = option.partition("=")
        match name, value:
            case "decimal-comma" | "decimal-point", "":
                read_as = replace(read_as, decimal="," if name == "decimal-comma" else ".")
            case "day-first" | "month-first", "":
                read_as = replace(read_as, day_first=name == "day-first")
            case "separator", _ if value == "tab" or (len(value) == 1 and value.isascii() and not value.isalnum()):
                read_as = replace(read_as, separator="\t" if value == "tab" else value)
            case "encoding", _ if _is_encoding(value):
                read_as = replace(read_as, encoding=value)
            case "unit", _ if value.strip() and not any(map(str.isdecimal, value)):
                read_as = replace(read_as, units=(*read_as.units, value.strip()))
            case "sheet", _ if value:
                read_as = replace(read_as, sheet=value)
            case _:
                raise TableError(f"invalid --read-as value {option!r}. {HELP}")
    return read_as


def _is_encoding(name: str) -> bool:
    try:
        # Some codecs, such as hex, decode bytes to bytes.
        return isinstance(codecs.decode(b"a", name), str)
    except (LookupError, ValueError):
        return False
