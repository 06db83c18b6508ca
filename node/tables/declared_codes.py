"""Replaces the missing-value codes that the user declared with nulls."""

from collections.abc import Collection
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.tables.matcher import NO_CODE, Legacy, Matcher, cell_texts, find_codes
from node.tables.normalization import needs_normalizing, normalize_text
from node.tables.typed import plain, typed

_MAYBE_THOUSANDS = "^[+-]?[1-9][0-9]{0,2}[.][0-9]{3}$"


def without_codes(
    cells: Any,
    codes: Collection[str],
    *,
    categories: Collection[str] | None = None,
    stored: Any = None,
    legacy: Legacy = None,
    is_standard_form: bool = True,
) -> Any:
    """The cells with null for each code. The column is numeric, unless it has `categories`, which may be empty.

    `stored` is the Arrow type in the file, if the cells have another. Unless they are in standard form, 999.000 does
    not match 999, because its point may separate thousands.
    """
    if not codes or cells.null_count == len(cells) or pa.types.is_nested(cells.type):
        return cells
    values, indices = plain(cells), None
    if (is_text := pa.types.is_string(cells.type)) or categories:
        encoded = values.dictionary_encode()
        values, indices = encoded.dictionary, encoded.indices
        values = normalize_text(values) if is_text and needs_normalizing(values) else values
    if legacy is None and categories is not None and indices is not None:
        matcher = Matcher([name for name in categories if name not in codes], list(codes))
        is_code = np.array([name in codes for name in matcher.spellings([text or "" for text in cell_texts(values)])])
    else:
        numbers = typed("number", values)[0].to_numpy(zero_copy_only=False)
        is_code = find_codes(values, numbers, list(codes), stored or cells.type, legacy) != NO_CODE
    mask = pa.array(is_code, pa.bool_())
    if is_text and not is_standard_form:
        mask = pc.and_not(mask, pc.match_substring_regex(values, _MAYBE_THOUSANDS))
    mask = mask if indices is None else mask.take(indices)
    return pc.if_else(pc.fill_null(mask, False), pa.scalar(None, cells.type), cells)
