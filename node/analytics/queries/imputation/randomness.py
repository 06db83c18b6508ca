"""Random numbers that follow from a seed alone. NumPy's generators may change with its version."""

import hashlib
import math
from typing import Final

import numpy as np

from node.analytics.queries.regression.algebra import Array
from node.analytics.spec.logarithm import log

_FRACTION_BITS: Final = 52
_BATCH: Final = 256


def uniforms(seed: bytes, size: int) -> Array:
    """Uniform numbers strictly between 0 and 1."""
    words = np.frombuffer(hashlib.shake_256(seed).digest(8 * size), "<u8")
    integers = (words >> np.uint64(64 - _FRACTION_BITS)).astype(np.float64)
    return np.ldexp(integers + 0.5, -_FRACTION_BITS)


class SharedDraws:
    """The draws of parameters. Every member makes them, so they have the same bits on every CPU."""

    def __init__(self, seed: bytes) -> None:
        self._seed = hashlib.sha256(seed).digest()
        self._batches = 0
        self._unused: list[float] = []

    def normals(self, shape: tuple[int, ...]) -> Array:
        """Standard normal numbers."""
        return np.reshape([self._normal() for _ in range(math.prod(shape))], shape)

    def chi_square(self, df: int) -> float:
        """A chi-square number with at least 2 degrees of freedom, as twice a gamma one (Marsaglia and Tsang 2000)."""
        assert df >= 2
        shifted_shape = df / 2 - 1 / 3
        spread = 1 / math.sqrt(9 * shifted_shape)
        while True:
            normal = self._normal()
            root = 1 + spread * normal
            cube = root * root * root
            if cube > 0 and log(self._uniform()) < normal * normal / 2 + shifted_shape * (1 - cube + log(cube)):
                return 2 * shifted_shape * cube

    def _normal(self) -> float:
        """Marsaglia's polar method, which needs no sine."""
        while True:
            x = 2 * self._uniform() - 1
            y = 2 * self._uniform() - 1
            square = x * x + y * y
            if square < 1:
                return x * math.sqrt(-2 * log(square) / square)

    def _uniform(self) -> float:
        if not self._unused:
            self._batches += 1
            self._unused = uniforms(self._seed + self._batches.to_bytes(4, "big"), _BATCH).tolist()
        return self._unused.pop()
