"""The types of the arrays that hold a member's rows, or select among them."""

from typing import Any

import numpy as np

Floats = np.ndarray[tuple[int], np.dtype[np.float64]]
Codes = np.ndarray[tuple[int], np.dtype[np.int32]]
Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
Indices = np.ndarray[Any, np.dtype[np.int64]]
RowNumbers = np.ndarray[tuple[int], np.dtype[np.int64]]
