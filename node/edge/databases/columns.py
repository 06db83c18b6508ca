"""The columns of a query's result, and the choice of a lossless type for those that the database doesn't fix.

Such a column is collected as text. Its type is chosen after the last row, so that no late value can be rounded.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

import pyarrow as pa
import pyarrow.compute as pc

from node.edge.databases.errors import DatabaseError

Kind = Literal["boolean", "integer", "decimal", "float", "date", "timestamp", "zoned timestamp", "text"]

DECIMAL128_DIGITS = 38
DECIMAL256_DIGITS = 76
TYPES: dict[Kind, Any] = {
    "boolean": pa.bool_(),
    "integer": pa.int64(),
    "decimal": pa.decimal128(DECIMAL128_DIGITS, 0),
    "float": pa.float64(),
    "date": pa.date32(),
    "timestamp": pa.timestamp("us"),
    "zoned timestamp": pa.timestamp("us", "UTC"),
    "text": pa.string(),
}


@dataclass(slots=True)
class ResultColumn:
    """One column, and what has been seen of its values."""

    name: str
    fixed_type: Any = None
    """The Arrow type of its batches if the database guarantees one. Otherwise None, and they are text."""
    declared: Kind = "text"
    """Its type if all values are NULL."""
    kinds: set[Kind] = field(default_factory=set)
    whole_digits: int = 1
    scale: int = 0
    """The most digits before and after the point among its decimals."""
    fits_float: bool = True
    """Whether none of its integers and decimals would change as a float."""
    nans: int = 0

    def without_nans(self, decimals: Any) -> Any:
        """Replace NaN with null in decimals as text. Arrow's decimals have no NaN, which Lepton reads as missing."""
        is_nan = pc.equal(decimals, "NaN")
        if count := pc.sum(is_nan).as_py():
            self.nans += count
            return pc.if_else(is_nan, pa.scalar(None, pa.string()), decimals)
        return decimals

    def count_digits(self, decimals: Any) -> None:
        """Make room for these numbers, which are text without exponents. Raises `DatabaseError`."""
        if pc.any(pc.ends_with(decimals, "Infinity")).as_py():
            raise DatabaseError(f"column {self.name} has an infinite decimal: cast it to a float in the query")
        lengths, points = pc.binary_length(decimals), pc.find_substring(decimals, ".")
        ends = pc.if_else(pc.less(points, 0), lengths, points)
        whole = pc.subtract(ends, pc.starts_with(decimals, "-").cast(pa.int32()))
        self.whole_digits = max(self.whole_digits, pc.max(whole).as_py() or 0)
        self.scale = max(self.scale, (pc.max(pc.subtract(lengths, ends)).as_py() or 0) - 1)

    @property
    def type(self) -> Any:
        """The Arrow type that holds every value so far exactly."""
        if self.fixed_type is not None:
            return self.fixed_type
        kinds = self.kinds or {self.declared}
        if kinds <= {"boolean", "integer", "decimal"} and "decimal" in kinds:
            return self._decimal_type()
        if len(kinds) == 1:
            return TYPES[next(iter(kinds))]
        if kinds == {"boolean", "integer"}:
            return TYPES["integer"]
        if kinds <= {"boolean", "integer", "decimal", "float"} and self.fits_float:
            return TYPES["float"]
        return TYPES["timestamp" if kinds == {"date", "timestamp"} else "text"]

    def notes(self) -> Iterator[str]:
        """What the operator may not expect."""
        if self.nans:
            yield f"NaN in column {self.name} is stored as a missing value (rows: {self.nans:,})"
        if self.type == pa.string() and self.kinds - {"text"}:
            kinds = " and ".join(sorted(self.kinds))
            yield (
                f"column {self.name} is stored as text, because no other type holds all its {kinds} values exactly; "
                "to choose a type, use CAST in the query"
            )

    def _decimal_type(self) -> Any:
        digits = self.whole_digits + self.scale
        if digits <= DECIMAL128_DIGITS:
            return pa.decimal128(DECIMAL128_DIGITS, self.scale)
        return pa.decimal256(DECIMAL256_DIGITS, self.scale) if digits <= DECIMAL256_DIGITS else pa.string()


@dataclass(frozen=True, slots=True)
class Result:
    """A running query."""

    columns: list[ResultColumn]
    batches: Iterator[list[Any]]
    """An Arrow array for each column. Raises `DatabaseError`."""
    notes: list[str] = field(default_factory=list)
    """Complete after the last batch."""
