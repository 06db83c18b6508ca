"""Parses a numeric column of a job or study, with its missing codes."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.tables.matcher import NO_CODE, Legacy, find_codes
from node.tables.typed import booleans_as_digits, typed

_SAMPLE_CELLS = 100


def parse_numbers(cells: Any) -> tuple[NDArray[np.float64], NDArray[np.intp]]:
    """The values, with NaN for anything but a finite number, and the indices of the cells that hold something else."""
    if pa.types.is_string(cells.type) or pa.types.is_boolean(cells.type):
        # A plain cast is several times as fast as `typed`, but a failed one is slow, so a few cells are tried first.
        with suppress(pa.ArrowInvalid):
            if len(cells) > _SAMPLE_CELLS:
                cells[:_SAMPLE_CELLS].cast(pa.float64())
            numbers = cells.cast(pa.float64()).to_numpy(zero_copy_only=False)
            if np.count_nonzero(np.isfinite(numbers)) == len(cells) - cells.null_count:
                return numbers, np.empty(0, np.intp)
    values, invalid = typed("number", cells)
    return values.to_numpy(zero_copy_only=False), np.flatnonzero(invalid.to_numpy(zero_copy_only=False))


def parse_coded_numbers(
    cells: Any, codes: Sequence[float | str], stored: Any, legacy: Legacy
) -> tuple[NDArray[np.float64], NDArray[np.intp], NDArray[np.int32]]:
    """Like `parse_numbers`, but codes are missing, and true and false are 1 and 0. Also returns `find_codes`."""
    values, invalid = parse_numbers(cells)
    found = find_codes(cells, values, codes, stored, legacy)
    if pa.types.is_string(cells.type) and (found[invalid] == NO_CODE).any():
        values, invalid = parse_numbers(booleans_as_digits(pc.if_else(pa.array(found == NO_CODE), cells, None)))
        found = np.maximum(found, find_codes(cells, values, codes, stored, legacy))
    return np.where(found == NO_CODE, values, np.nan), invalid[found[invalid] == NO_CODE], found
