"""Replaces the missing-value codes that the user declared with nulls."""

from collections.abc import Collection
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.tables.normalization import needs_normalizing, normalize_text
from node.tables.read_as import parse_number
from node.tables.typed import as_text, plain, typed

_MAYBE_THOUSANDS = "^[+-]?[1-9][0-9]{0,2}[.][0-9]{3}$"


def without_codes(cells: Any, codes: Collection[str], *, is_standard_form: bool = True) -> Any:
    """The cells with null for each code. A number matches in any spelling, such as 999.0 for 999.

    Unless the cells are in standard form, 999.000 does not match 999, because its point may separate thousands.
    """
    if not codes or cells.null_count == len(cells):
        return cells
    if not pa.types.is_string(cells.type):
        is_code = _matches(plain(cells), codes)
    else:
        encoded = cells.dictionary_encode()
        texts = normalize_text(encoded.dictionary) if needs_normalizing(encoded.dictionary) else encoded.dictionary
        is_code = _matches(texts, codes)
        if not is_standard_form:
            is_code = pc.and_not(is_code, pc.match_substring_regex(texts, _MAYBE_THOUSANDS))
        is_code = is_code.take(encoded.indices)
    return pc.if_else(pc.fill_null(is_code, False), pa.scalar(None, cells.type), cells)


def _matches(cells: Any, codes: Collection[str]) -> Any:
    numbers = [number for code in codes if (number := parse_number(code)) is not None]
    # A file may store a fraction such as -99.9, or a huge number such as 1e20, as float32.
    with np.errstate(over="ignore"):
        numbers += [float(np.float32(number)) for number in numbers if _may_be_rounded(number, cells)]
    # Adding zero turns -0.0 into 0.0.
    is_code = pc.is_in(pc.add(typed("number", cells)[0], 0.0), pa.array(numbers, pa.float64()))
    if texts := [code for code in codes if parse_number(code) is None]:
        is_code = pc.or_(is_code, pc.is_in(as_text(cells), pa.array(texts)))
    return is_code


def _may_be_rounded(number: float, cells: Any) -> bool:
    """Whether to match the float32 form too. That of 99999999 is 100000000, which may well be a real amount."""
    return not float(np.float32(number)).is_integer() or (abs(number) > 2**53 and not pa.types.is_integer(cells.type))
