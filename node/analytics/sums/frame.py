"""A site's rows in memory."""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

MISSING_CODE = -1


@dataclass(frozen=True, slots=True)
class Frame:
    """Columns of equal length."""

    rows: int
    numbers: Mapping[str, NDArray[np.float64]]
    """The numeric columns, with NaN for a missing value."""
    codes: Mapping[str, NDArray[np.int16]]
    """The categorical columns and `site`, as indices into their levels, with `MISSING_CODE` for a missing value."""
    excluded: int = 0
    """The site's other rows: those outside the cohort, and those that its owner dropped from the study."""
    is_trimmed: bool = False
    """Whether the site left out some of the cohort's rows, so that the cohort isolates none."""
    has_dropped: bool = False
    """Whether the owner dropped any rows from the study, or omitted a column that the cohort needs."""

    def present(self, column: str) -> NDArray[np.bool_]:
        """Which rows have a value in the column."""
        return ~np.isnan(self.numbers[column]) if column in self.numbers else self.codes[column] != MISSING_CODE
