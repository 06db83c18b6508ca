"""Casts cells to a schema's types, distinguishing missing values from invalid ones.

The same rules apply to schemas, conversions and training: true, yes and 1 are boolean; 63.0 is an integer; an empty
cell, null and NaN are missing. The `notation` module has already normalized formats such as decimal commas.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

import pyarrow as pa
import pyarrow.compute as pc

from node.base.spellings import FALSE_TEXTS, TRUE_TEXTS
from node.tables.normalization import has_only

ARROW: Final = {
    "boolean": pa.bool_(),
    "integer": pa.int64(),
    "number": pa.float64(),
    "text": pa.string(),
    "date": pa.date32(),
    "time": pa.timestamp("us", "UTC"),
}
_SCHEMA_TYPES: Final = {
    "int64": "integer",
    "double": "number",
    "bool": "boolean",
    "date32[day]": "date",
    "timestamp[s]": "time",
}
"""The schema type for each of Arrow's type names."""
_MAX_EXACT_FLOAT_INT: Final = float(1 << 53)
_INTEGER_DIGITS_MAX: Final = 18
_PLAIN_LENGTHS: Final = {"integer": _INTEGER_DIGITS_MAX, "number": 300}
"""Texts of this length cannot overflow."""
_SAMPLE_CELLS: Final = 100
_TRUE: Final = pa.array(TRUE_TEXTS)
_BOOLEAN: Final = pa.array([*TRUE_TEXTS, *FALSE_TEXTS])
"""Boolean spellings in several languages."""
_INTEGER: Final = rf"^-?[0-9]{{1,{_INTEGER_DIGITS_MAX}}}(\.0+)?$"
_NUMBER: Final = r"^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]{1,3})?$"
_TIME_OF_DAY = r"([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9](\.[0-9]{1,6})?)?"
_ZONE = r"(Z|[+-][0-9]{2}:[0-9]{2})"
_TIME: Final = f"^[0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}}[T ]{_TIME_OF_DAY}{_ZONE}?$"
_IDENTIFIER: Final = r"^([0-9]+[eE][0-9]+|0[0-9]+|-?[0-9]{16,}(\.[0-9]*)?|\+[0-9]{7,})$"
"""Parses as a number but would not survive as a float: codes such as 12E3 and 007, long keys, phone numbers."""


def to_canonical_type(cells: Any) -> Any:
    """Decode dictionary and extension arrays, and cast large and view types to `string` or `binary`."""
    if pa.types.is_dictionary(cells.type):
        cells = cells.dictionary_decode()
    if cells.type == pa.uuid():
        return pa.array([raw and str(UUID(bytes=raw)) for raw in cells.storage.to_pylist()], pa.string())
    if isinstance(cells.type, pa.BaseExtensionType):
        cells = cells.storage
    if pa.types.is_large_string(cells.type) or pa.types.is_string_view(cells.type):
        return cells.cast(pa.string())
    if pa.types.is_large_binary(cells.type) or pa.types.is_binary_view(cells.type):
        return cells.cast(pa.binary())
    return cells


def plain(cells: Any) -> Any:
    """Prepare cells for `typed`: apply `to_canonical_type`, cast floats to float64, and replace NaN with null."""
    cells = to_canonical_type(cells)
    if pa.types.is_null(cells.type):
        return cells.cast(pa.string())
    if pa.types.is_decimal32(cells.type) or pa.types.is_decimal64(cells.type):
        # Arrow cannot find their distinct values.
        return cells.cast(pa.decimal128(cells.type.precision, cells.type.scale))
    if pa.types.is_float16(cells.type) or pa.types.is_float32(cells.type):
        cells = cells.cast(pa.float64())
    if pa.types.is_floating(cells.type):
        return pc.if_else(pc.is_nan(cells), pa.scalar(None, cells.type), cells)
    return cells


def widened(cells: Any) -> Any:
    """Like `plain`, but a float32 has the shortest decimal that identifies it: 5.7, not 5.699999809."""
    values = plain(cells)
    if cells.type != pa.float32():
        return values
    shortest = cells.cast(pa.string()).cast(pa.float64())
    return pc.if_else(pc.equal(values, pc.floor(values)), values, shortest)


def typed(schema_type: str, cells: Any) -> tuple[Any, Any]:
    """Cast the output of `plain` to a schema type.

    Returns (values, invalid_mask). Missing and invalid values are null.
    """
    if cells.type == ARROW[schema_type]:
        return _finite(cells) if schema_type == "number" else (cells, _all_false(cells))
    if pa.types.is_string(cells.type):
        return _from_text(schema_type, cells)
    return _from_typed(schema_type, cells)


def booleans_as_digits(cells: Any) -> Any:
    """Replace the texts true and false with 1 and 0, as for a typed column, unless there are other numbers too."""
    lower = pc.utf8_lower(cells)
    digits = pc.if_else(pc.equal(lower, "true"), "1", pc.if_else(pc.equal(lower, "false"), "0", cells))
    numbers = typed("number", digits)[0]
    return cells if pc.any(pc.and_(pc.not_equal(numbers, 0), pc.not_equal(numbers, 1))).as_py() else digits


def _nearest_floats(numbers: Any) -> Any:
    """Cast numbers of any type to the nearest float64."""
    if pa.types.is_decimal(numbers.type):
        # Arrow's own cast is often off by one bit, so that a decimal 0.3 would not equal the 0.3 of a condition.
        return numbers.cast(pa.string()).cast(pa.float64())
    return numbers.cast(pa.float64(), safe=False)


def as_text(cells: Any) -> Any:
    """Cast the output of `plain` to text, for categories and mappings. Values without a text form become null."""
    if pa.types.is_string(cells.type):
        return cells
    try:
        return cells.cast(pa.string())
    except pa.ArrowInvalid, pa.ArrowNotImplementedError:
        return pa.nulls(len(cells), pa.string())


def with_types(table: Any, types: Mapping[str, str]) -> Any:
    """Convert the text columns of a `pyarrow.Table`. `types` maps column names to Arrow type names.

    A column stays text if any value is not of its type, such as 30 February.
    """
    columns = []
    for name, cells in zip(table.column_names, table.columns, strict=True):
        schema_type = _SCHEMA_TYPES.get(types[name])
        if schema_type is not None and pa.types.is_string(cells.type):
            values, invalid = typed(schema_type, plain(cells.combine_chunks()))
            cells = cells if pc.any(invalid).as_py() else values
        columns.append(cells)
    return pa.table(columns, names=table.column_names)


def with_lossless_types(table: Any, types: Mapping[str, str], *, has_zones: bool) -> Any:
    """Like `with_types`, for a table that is written: a column stays text if the conversion would change a value.

    Naive timestamps stay naive. Others stay text unless the output format supports time zones (`has_zones`).
    """
    converted = with_types(table, types)
    columns = []
    for before, after in zip(table.columns, converted.columns, strict=True):
        if before.type != after.type and pa.types.is_floating(after.type) and _any_match(before, _IDENTIFIER):
            columns.append(before)
        elif before.type != after.type and pa.types.is_timestamp(after.type):
            zoned = after if has_zones else before
            columns.append(zoned if _any_match(before, f"{_ZONE}$") else after.cast(pa.timestamp("us")))
        else:
            columns.append(after)
    return pa.table(columns, names=table.column_names)


def as_python(cells: Any) -> list[Any]:
    """The cells as Python values; as texts if Python has no such time (nanoseconds, or years after 9999)."""
    try:
        values: list[Any] = cells.to_pylist()
    except ValueError, OverflowError:
        values = cells.cast(pa.string()).to_pylist()
    return values


def _any_match(cells: Any, pattern: str) -> bool:
    return bool(pc.any(pc.match_substring_regex(cells, pattern)).as_py())


def _all_false(cells: Any) -> Any:
    return pa.repeat(pa.scalar(False), len(cells))


def _null_invalid(cells: Any, is_valid: Any) -> tuple[Any, Any]:
    """Return (the cells with invalid ones set to null, mask of the invalid ones that were not already null)."""
    is_valid = pc.fill_null(is_valid, False)
    invalid = pc.and_(pc.is_valid(cells), pc.invert(is_valid))
    return pc.if_else(is_valid, cells, pa.scalar(None, cells.type)), invalid


def _finite(cells: Any) -> tuple[Any, Any]:
    return _null_invalid(cells, pc.is_finite(cells))


def _plain_numbers(schema_type: str, cells: Any) -> Any:
    """The values if all cells are short numbers of digits, a minus sign and a point; else None.

    For such cells, Arrow's cast accepts no more than the patterns do, and is several times as fast.
    """
    if has_only(cells, "-", "9") and (pc.max(pc.binary_length(cells)).as_py() or 0) <= _PLAIN_LENGTHS[schema_type]:
        with suppress(pa.ArrowInvalid):
            # A failed cast is slow, so a few cells are tried first.
            cells[:_SAMPLE_CELLS].cast(ARROW[schema_type])
            return cells.cast(ARROW[schema_type])
    return None


def _plain_dates(cells: Any) -> Any:
    """Like `_plain_numbers`, for dates. Unlike `strptime`, Arrow's cast rejects 30 February."""
    with suppress(pa.ArrowInvalid):
        cells[:_SAMPLE_CELLS].cast(pa.date32())
        return cells.cast(pa.date32())
    return None


def _from_text(schema_type: str, cells: Any) -> tuple[Any, Any]:
    if schema_type in _PLAIN_LENGTHS and (values := _plain_numbers(schema_type, cells)) is not None:
        return values, _all_false(cells)
    match schema_type:
        case "boolean":
            lower = pc.utf8_lower(cells)
            valid_cells, invalid = _null_invalid(lower, pc.is_in(lower, value_set=_BOOLEAN))
            is_true = pc.is_in(valid_cells, value_set=_TRUE)
            return pc.if_else(pc.is_valid(valid_cells), is_true, pa.scalar(None, pa.bool_())), invalid
        case "integer":
            valid_cells, invalid = _null_invalid(cells, pc.match_substring_regex(cells, _INTEGER))
            return _remove_pattern(valid_cells, ".", r"\.0+$").cast(pa.int64()), invalid
        case "number":
            valid_cells, invalid = _null_invalid(cells, pc.match_substring_regex(cells, _NUMBER))
            values, infinite = _finite(_remove_pattern(valid_cells, "+", r"^\+").cast(pa.float64()))
            return values, pc.or_(invalid, infinite)
        case "date":
            if (days := _plain_dates(cells)) is not None:
                return days, _all_false(cells)
            valid_cells, invalid = _null_invalid(cells, _is_date(cells))
            return valid_cells.cast(pa.date32()), invalid
        case "time":
            days = pc.utf8_slice_codeunits(cells, 0, 10)
            # A date without a time means midnight.
            cells = pc.if_else(_is_date(cells), pc.binary_join_element_wise(cells, "00:00", " "), cells)
            valid_cells, invalid = _null_invalid(cells, pc.and_(pc.match_substring_regex(cells, _TIME), _is_date(days)))
            zoned = pc.fill_null(pc.match_substring_regex(valid_cells, f"{_ZONE}$"), True)
            return pc.if_else(zoned, valid_cells, pc.binary_join_element_wise(valid_cells, "Z", "")).cast(
                ARROW["time"]
            ), invalid
        case _:
            return cells, _all_false(cells)


def _remove_pattern(cells: Any, marker: str, pattern: str) -> Any:
    """Remove `pattern`. Searches for `marker` first, which is ten times faster and usually finds nothing."""
    has_sign = pc.any(pc.match_substring(cells, marker)).as_py()
    return pc.replace_substring_regex(cells, pattern, "") if has_sign else cells


def _is_date(cells: Any) -> Any:
    """Whether each cell is a valid calendar date. pyarrow alone would parse 30 February as 2 March."""
    days = pc.strptime(cells, "%Y-%m-%d", "s", error_is_null=True)
    return pc.fill_null(pc.equal(days.cast(pa.date32()).cast(pa.string()), cells), False)


def _from_typed(schema_type: str, cells: Any) -> tuple[Any, Any]:
    """Cast Parquet cells whose type differs from the schema's."""
    type_ = cells.type
    numeric = pa.types.is_integer(type_) or pa.types.is_floating(type_) or pa.types.is_decimal(type_)
    if schema_type == "text" and (numeric or pa.types.is_boolean(type_) or pa.types.is_temporal(type_)):
        return as_text(cells), _all_false(cells)
    if schema_type == "number" and numeric:
        return _finite(_nearest_floats(cells))
    if schema_type in ("integer", "boolean") and (numeric or pa.types.is_boolean(type_)):
        return _cast_integral(schema_type, cells)
    if schema_type == "time" and (pa.types.is_timestamp(type_) or pa.types.is_date(type_)):
        timestamps = cells.cast(pa.timestamp("us"), safe=False) if pa.types.is_date(type_) else cells
        return timestamps.cast(ARROW["time"], safe=False), _all_false(cells)
    if schema_type == "date" and pa.types.is_date(type_):
        return cells.cast(pa.date32()), _all_false(cells)
    if schema_type == "date" and pa.types.is_timestamp(type_) and type_.tz is None:
        # Programs without a date type store dates as midnight timestamps.
        valid_cells, invalid = _null_invalid(cells, pc.equal(cells, pc.floor_temporal(cells, unit="day")))
        return valid_cells.cast(pa.date32()), invalid
    return pa.nulls(len(cells), ARROW[schema_type]), pc.is_valid(cells)


def _cast_integral(schema_type: str, cells: Any) -> tuple[Any, Any]:
    if pa.types.is_boolean(cells.type):
        return cells.cast(pa.int64()), _all_false(cells)
    if pa.types.is_floating(cells.type):
        cells = cells.cast(pa.float64())
        whole = pc.and_(pc.equal(cells, pc.floor(cells)), pc.less_equal(pc.abs(cells), _MAX_EXACT_FLOAT_INT))
        cells, invalid = _null_invalid(cells, whole)
    elif pa.types.is_decimal(cells.type):
        # Databases export long keys as decimals, which would lose their last digits as floats.
        fits_int64 = pc.less(pc.abs(_nearest_floats(cells)), float(1 << 63))
        cells, invalid = _null_invalid(cells, pc.and_(pc.equal(cells, pc.trunc(cells)), fits_int64))
    else:
        limit = pa.scalar((1 << 63) - 1, pa.uint64()) if pa.types.is_uint64(cells.type) else None
        cells, invalid = (
            _null_invalid(cells, pc.less_equal(cells, limit)) if limit is not None else (cells, _all_false(cells))
        )
    values = cells.cast(pa.int64())
    if schema_type == "integer":
        return values, invalid
    valid_cells, not_0_or_1 = _null_invalid(values, pc.and_(pc.greater_equal(values, 0), pc.less_equal(values, 1)))
    return valid_cells.cast(pa.bool_()), pc.or_(invalid, not_0_or_1)
