"""Decodes the rows of MySQL's binary protocol, which PyMySQL doesn't implement.

The text protocol rounds FLOAT to six digits, and DOUBLE expressions to the places of their arguments.
"""

import datetime
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal

import numpy as np

from node.edge.databases.columns import Kind
from node.edge.databases.errors import DatabaseError

# The protocol's enum_field_types. Every other type is sent as a length and bytes.
TINY, SHORT, LONG, FLOAT, DOUBLE, TIMESTAMP, LONGLONG, INT24, DATE, TIME, DATETIME, YEAR = 1, 2, 3, 4, 5, *range(7, 14)
BIT, JSON, DECIMAL = 16, 245, 246
UNSIGNED_FLAG = 32
BINARY_CHARSET = 63
_INTEGER_BYTES = {TINY: 1, SHORT: 2, YEAR: 2, INT24: 4, LONG: 4, LONGLONG: 8}
_FIXED_BYTES = {**_INTEGER_BYTES, FLOAT: 4, DOUBLE: 8}
_LENGTH_BYTES = {0xFC: 2, 0xFD: 3, 0xFE: 8}
"""After one of these markers, the length follows in so many bytes. A smaller byte is the length itself."""
_UNUSED_NULL_BITS = 2
_ANY_DECIMALS = 31
_KINDS: dict[int, Kind] = {
    **dict.fromkeys((*_INTEGER_BYTES, BIT), "integer"),
    **dict.fromkeys((FLOAT, DOUBLE), "float"),
    **dict.fromkeys((DATETIME, TIMESTAMP), "timestamp"),
    DATE: "date",
    DECIMAL: "decimal",
}
_DATETIME = struct.Struct("<HBBBBBI")
_TIME = struct.Struct("<?IBBBI")


@dataclass(slots=True)
class Field:
    """A column as the server describes it, and counts of its unusual values."""

    name: str
    type_code: int
    length: int
    flags: int
    charset: int
    is_stored: bool
    """Whether it is a table's column, and not the result of an expression."""
    decimals: int
    zero_dates: int = 0
    invalid_dates: int = 0

    @property
    def kind(self) -> Kind:
        return "boolean" if (self.type_code, self.length) == (BIT, 1) else _KINDS.get(self.type_code, "text")

    def decoder(self) -> Callable[[bytes], object]:
        """The function that converts one value. It raises `DatabaseError`."""
        decoders: dict[int, Callable[[bytes], object]] = {
            **dict.fromkeys(_INTEGER_BYTES, self._integer),
            **dict.fromkeys((DATE, DATETIME, TIMESTAMP), self._date),
            YEAR: self._year,
            BIT: self._bits,
            FLOAT: self._float,
            DOUBLE: lambda cell: struct.unpack("<d", cell)[0],
            DECIMAL: lambda cell: Decimal(cell.decode()),
            TIME: _time,
            JSON: self._text,
        }
        return decoders.get(self.type_code, bytes if self.charset == BINARY_CHARSET else self._text)

    def notes(self) -> Iterator[str]:
        """What the operator may not expect."""
        if self.zero_dates:
            yield f"zero dates in column {self.name} are stored as missing values (rows: {self.zero_dates:,})"
        if self.invalid_dates:
            yield (
                f"column {self.name} has incomplete or impossible dates, such as 2024-00-00 or 2024-02-30 (rows: "
                f"{self.invalid_dates:,}), so it is stored as text; select YEAR(COLUMN), or replace them in the query"
            )

    def _integer(self, cell: bytes) -> int:
        return int.from_bytes(cell, "little", signed=not self.flags & UNSIGNED_FLAG)

    def _float(self, cell: bytes) -> float:
        """The declared decimals, or else the shortest ones: 4.1, and not 4.099999904632568."""
        value: float = struct.unpack("<f", cell)[0]
        if self.is_stored and self.decimals < _ANY_DECIMALS:
            return round(value, self.decimals)
        return value if value.is_integer() else float(np.format_float_scientific(np.float32(value)))

    def _year(self, cell: bytes) -> int | None:
        if self.is_stored and self.length == 2:
            raise DatabaseError(f"column {self.name} is a YEAR(2), which lacks the century: select YEAR(COLUMN)")
        year = int.from_bytes(cell, "little")
        self.zero_dates += not year
        return year or None

    def _bits(self, cell: bytes) -> int:
        """For some expressions, such as COALESCE, the server sends decimal digits instead, and doesn't say so."""
        value = int.from_bytes(cell, "big")
        if self.is_stored or not cell.isdigit():
            return value
        if len(cell) != (self.length + 7) // 8 or value >> self.length:
            return int(cell)
        raise DatabaseError(
            f"column {self.name} is a BIT expression, whose values the server sends ambiguously: add + 0 to it"
        )

    def _date(self, cell: bytes) -> datetime.date | str | None:
        # The server omits trailing parts that are zero.
        parts = _DATETIME.unpack(cell.ljust(_DATETIME.size, b"\0"))
        if not any(parts):
            self.zero_dates += 1
            return None
        try:
            return datetime.date(*parts[:3]) if self.type_code == DATE else datetime.datetime(*parts)
        except ValueError:
            self.invalid_dates += 1
            day = "{:04}-{:02}-{:02}".format(*parts)
            return day if self.type_code == DATE else f"{day} {_clock(*parts[3:])}"

    def _text(self, cell: bytes) -> str:
        try:
            return cell.decode()
        except UnicodeDecodeError:
            raise DatabaseError(
                f"column {self.name} has text that is not valid Unicode: correct it, or select HEX(COLUMN)"
            ) from None


def row_decoder(fields: Sequence[Field]) -> Callable[[bytes], list[object]]:
    """The function that converts a row's packet: a zero byte, a bitmap of the NULLs, and the other values."""
    layout = [(_FIXED_BYTES.get(field.type_code), field.decoder()) for field in fields]
    start = 1 + (len(fields) + _UNUSED_NULL_BITS + 7) // 8

    def decode(packet: bytes) -> list[object]:
        nulls = int.from_bytes(packet[1:start], "little") >> _UNUSED_NULL_BITS
        at, row = start, list[object]()
        for size, convert in layout:
            if nulls & 1:
                row.append(None)
            else:
                if size is None:
                    size, at = packet[at], at + 1
                    if count := _LENGTH_BYTES.get(size):
                        size, at = int.from_bytes(packet[at : at + count], "little"), at + count
                row.append(convert(packet[at : at + size]))
                at += size
            nulls >>= 1
        return row

    return decode


def _time(cell: bytes) -> str:
    is_negative, days, hours, *rest = _TIME.unpack(cell.ljust(_TIME.size, b"\0"))
    return ("-" if is_negative else "") + _clock(24 * days + hours, *rest)


def _clock(hours: int, minutes: int, seconds: int, microseconds: int) -> str:
    """Formatted like PostgreSQL's time, so that members' values match."""
    return f"{hours:02}:{minutes:02}:{seconds:02}" + f".{microseconds:06}".rstrip("0").rstrip(".")
