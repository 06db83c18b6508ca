"""The source of Gaussian noise for differential privacy."""

import os

import numpy as np
from numpy.typing import NDArray


def standard_normal(count: int) -> NDArray[np.float64]:
    """Return standard normal values from the operating system's secure random generator."""
    return normal_from_bytes(os.urandom(16 * count))


def normal_from_bytes(random: bytes) -> NDArray[np.float64]:
    """One value for each 16 uniform bytes: a sign, and the quantile of a 127-bit tail probability.

    Small probabilities keep their full precision, so the possible values are as dense in the tails as near the centre.
    """
    # Imported lazily: clients validate queries, and must start quickly.
    from scipy.special import ndtri

    high, low = np.frombuffer(random, "<u8").reshape(-1, 2).T
    tail = ((high >> np.uint64(1)) + (low + 0.5) * 2.0**-64) * 2.0**-64
    return np.asarray(np.where(high & np.uint64(1), -1.0, 1.0) * ndtri(tail), np.float64)
