"""The array library with which expressions are evaluated: NumPy, or `scalars` in a small client that lacks it."""

from typing import TYPE_CHECKING, TypeAlias

from node.base.extras import can_import

if TYPE_CHECKING or can_import("numpy"):
    import numpy as np
    from numpy.typing import ArrayLike, NDArray

    Array: TypeAlias = NDArray[np.float64]
else:
    from node.analytics.spec.expressions import scalars as np

    Array = ArrayLike = np.Scalar

__all__ = ["Array", "ArrayLike", "np"]
