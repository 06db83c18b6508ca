"""Parses a conversions file and applies it to batches of rows."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import pyarrow as pa
import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.base.config_files import parse_toml, require_size
from node.base.errors import describe_errors
from node.base.file_limits import COLUMNS_MAX, OversizedError
from node.base.measurement_units import DECIMALS_MAX
from node.tables.checkboxes import ticks
from node.tables.declared_codes import without_codes
from node.tables.errors import TableError
from node.tables.matcher import Matcher, cell_texts
from node.tables.raw import Batch
from node.tables.typed import as_python, as_text, plain, typed, widened
from node.tables.validation import Misfit, shown_value

VALUES_MAX = 10_000
"""Maximum number of entries in one map or list."""

Scalar = bool | int | float | str
Type = Literal["boolean", "integer", "number", "text", "date", "time"]


class StrictModel(BaseModel):
    """Base model for the file's sections: types are strict and unknown fields are rejected."""

    model_config = ConfigDict(
        frozen=True, extra="forbid", strict=True, allow_inf_nan=False, populate_by_name=True, defer_build=True
    )


class Unit(StrictModel):
    """A unit conversion: value · `factor` + `offset`.

    You supply both, because they depend on the quantity: 1 mmol/l is 38.67 mg/dl for cholesterol, but not for glucose.
    """

    factor: float | int = 1
    """Multiplies the value."""
    offset: float | int = 0
    """Is added to the product."""
    decimals: Annotated[int, Field(ge=0, le=DECIMALS_MAX)] | None = None
    """Digits kept after the decimal point. Default: all."""
    from_: str = Field(default="", alias="from")
    """The name of the old unit."""
    to: str = ""
    """The name of the new unit."""


class Conversion(StrictModel):
    """The steps for one column. They are applied in this order: missing, map, unit, type, rename."""

    missing: tuple[Scalar, ...] = Field(default=(), max_length=VALUES_MAX, strict=False)
    """Values that count as missing."""
    map: Mapping[str, Scalar] = Field(default={}, max_length=VALUES_MAX)
    """Each value's replacement."""
    otherwise: Literal["refuse", "keep", "missing"] = "refuse"
    """What to do with a value that `map` doesn't name."""
    unit: Unit | None = None
    """A unit conversion."""
    type: Type | Literal["checkbox"] | None = None
    """The new type. `checkbox` is `boolean`, with true for a mark such as x, and false for an empty cell."""
    rename: str | None = Field(default=None, min_length=1)
    """The new name."""


class Conversions(StrictModel):
    """The TOML file that `lepton data convert --with` applies. Unknown fields are errors.

    For an example, see docs/formats.md#validate-and-convert-a-table.
    """

    drop: tuple[str, ...] = Field(default=(), strict=False)
    """Columns to leave out."""
    constant: Mapping[str, Scalar] = {}
    """New columns, with the same value in every row."""
    column: Mapping[str, Conversion] = {}
    """The steps for each column, by name. Other columns are unchanged."""

    def unchanged(self, names: Iterable[str]) -> dict[str, str]:
        """The new name of each of these columns that keeps its values."""
        kept = {}
        for name in names:
            step = self.column.get(name, Conversion())
            if name not in self.drop and step == Conversion(rename=step.rename):
                kept[name] = step.rename or name
        return kept


@dataclass(frozen=True, slots=True)
class Converted:
    """A batch after its conversions."""

    cells: Any
    """`pyarrow.RecordBatch`."""
    refused: tuple[Misfit, ...]
    """Values that could not be converted; they are missing in `cells`."""


def read_conversions(text: str) -> Conversions:
    """Parse a conversions file. Raises `TableError` naming the invalid field."""
    try:
        require_size(len(text))
        return Conversions.model_validate(parse_toml(text))
    except ValidationError as error:
        raise TableError(f"invalid conversions file: {describe_errors(error)}") from error
    except OversizedError as error:
        raise TableError(f"the conversions file {error}") from error
    except ValueError as error:
        raise TableError(f"the conversions file is not valid TOML: {error}") from error


class Converter:
    """Applies the conversions to one table."""

    def __init__(self, conversions: Conversions, names: Sequence[str], types: Mapping[str, str]) -> None:
        """`types` are the schema's, by new column name; a type declared in the conversions overrides them.

        Raises `TableError` if a column does not exist, or if two would get the same name.
        """
        unknown_columns = sorted({*conversions.drop, *conversions.column} - set(names))
        if unknown_columns:
            raise TableError(
                f"the table has no column {', '.join(map(repr, unknown_columns))}; it has {', '.join(names)}"
            )
        conflicting = sorted(set(conversions.drop) & set(conversions.column))
        if conflicting:
            raise TableError(f"{', '.join(map(repr, conflicting))} cannot be both dropped and converted")
        self._constant = dict(conversions.constant)
        self._steps = {
            name: conversions.column.get(name, Conversion()) for name in names if name not in conversions.drop
        }
        self.kept = {name: step.rename or name for name, step in self._steps.items()}
        """The new name of each column that is kept, by its old name."""
        self.names = (*self.kept.values(), *self._constant)
        """The columns of the converted table."""
        duplicates = sorted({name for name in self.names if self.names.count(name) > 1})
        if duplicates:
            raise TableError(f"the converted table would have duplicate column names: {', '.join(duplicates)}")
        if not 0 < len(self.names) <= COLUMNS_MAX:
            raise TableError(f"the converted table must have 1 to {COLUMNS_MAX} columns, not {len(self.names)}")
        self._types = {name: step.type or types.get(self.kept[name]) for name, step in self._steps.items()}
        self._constant_types = {name: types.get(name) for name in self._constant}
        self.touched = {name: self.kept[name] for name, step in self._steps.items() if step != Conversion()}
        """The subset of `kept` that has at least one conversion step."""
        self._matchers = {name: _matcher(step) for name, step in self._steps.items() if step.map}
        self.matched = tuple(name for name, step in self._steps.items() if step.map or step.missing)
        """The columns whose values are compared with a map or with missing codes."""
        self._has_words = dict.fromkeys(self.matched, False)

    def observe(self, batch: Batch) -> None:
        """Look at the `matched` columns. Do so for all batches first, so that a value is read alike in each."""
        for name in self.matched:
            cells, step = plain(batch.cells.column(name)), self._steps[name]
            if step.map:
                self._matchers[name].observe(filter(None, cell_texts(_encoded(cells).dictionary)))
            elif pa.types.is_string(cells.type) and not self._has_words[name]:
                others = without_codes(cells, list(map(_text, step.missing)))
                self._has_words[name] = bool(pc.any(typed("number", others)[1]).as_py())

    def convert(self, batch: Batch) -> Converted:
        self.observe(batch)
        columns: dict[str, Any] = {}
        refused: list[Misfit] = []
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            if name in self._steps:
                original = widened(cells)
                columns[self.kept[name]], violations = self._convert_column(name, original, cells.type)
                for rule, reason, invalid in violations:
                    indices = pc.indices_nonzero(invalid)
                    refused += [
                        Misfit(int(batch.rows[at]), name, rule, shown_value(value), reason)
                        for at, value in zip(indices.to_pylist(), as_python(original.take(indices)), strict=True)
                    ]
        for name, value in self._constant.items():
            columns[name] = _constant(name, value, self._constant_types[name], batch.cells.num_rows)
        return Converted(pa.RecordBatch.from_pydict(columns), tuple(refused))

    def _convert_column(self, name: str, cells: Any, stored: Any) -> tuple[Any, _Violations]:
        step, kind = self._steps[name], self._types[name]
        violations: _Violations = []
        if step.map:
            cells, unknown = _mapped(step, self._matchers[name], cells)
            violations.append(("map", 'not in the map: add it, or set otherwise = "keep" or "missing"', unknown))
        elif step.missing:
            is_text = step.unit is None and (kind == "text" or (kind is None and self._has_words[name]))
            codes = list(map(_text, step.missing))
            cells = without_codes(cells, codes, categories=() if is_text else None, stored=stored)
        if step.unit is not None:
            numbers, invalid = typed("number", cells)
            violations.append(("unit", "not a number", invalid))
            cells = _convert_unit(step.unit, numbers)
        if kind is not None:
            cells, invalid = ticks(cells) if kind == "checkbox" else typed(kind, cells)
            violations.append(("type", f"not of type {kind}", invalid))
        return cells, [violation for violation in violations if pc.any(violation[2]).as_py()]


def _constant(name: str, value: Scalar, kind: str | None, count: int) -> Any:
    cells = pa.array([value] * count, None if count else pa.string())
    if kind is None:
        return cells
    values, invalid = typed(kind, cells)
    if pc.any(invalid).as_py():
        raise TableError(f"the constant {name} is not of type {kind}, which the schema requires")
    return values


_Violations = list[tuple[str, str, Any]]


def _convert_unit(unit: Unit, numbers: Any) -> Any:
    values = pc.add(pc.multiply(numbers, float(unit.factor)), float(unit.offset))
    return values if unit.decimals is None else pc.round(values, unit.decimals)


def _encoded(cells: Any) -> Any:
    """Lists and the like cannot be encoded. They have no text either, and become missing."""
    texts = as_text(cells)
    return (cells if texts.null_count == cells.null_count < len(cells) else texts).dictionary_encode()


def _matcher(step: Conversion) -> Matcher:
    missing = list(map(_text, step.missing))
    return Matcher([old for old in step.map if old not in missing], missing)


def _mapped(step: Conversion, matcher: Matcher, cells: Any) -> tuple[Any, Any]:
    """Apply `missing` and `map`. Returns the new cells, and a mask of the rejected ones."""
    encoded = _encoded(cells)
    known = {old: _text(new) for old, new in step.map.items()} | dict.fromkeys(map(_text, step.missing))
    names = matcher.spellings([text or "" for text in cell_texts(encoded.dictionary)])
    others = as_text(encoded.dictionary).to_pylist() if step.otherwise == "keep" else [None] * len(names)
    values = pa.array(map(known.get, names, others, strict=True), pa.string())
    refused = pa.array([step.otherwise == "refuse" and name not in known for name in names], pa.bool_())
    return values.take(encoded.indices), pc.fill_null(refused.take(encoded.indices), False)


def _text(value: Scalar) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
