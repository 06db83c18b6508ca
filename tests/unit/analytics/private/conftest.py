"""Fixtures for the tests of private queries."""

from functools import lru_cache

import numpy as np
import pytest

from node.analytics.private.regression import fit
from node.analytics.private.regression.spectrum import decompose


@pytest.fixture(scope="module")
def remembered_spectra():
    """Decomposes each matrix only once. Every round of a model replays the earlier rounds, with the same matrices."""

    @lru_cache(maxsize=256)
    def remembered(content, size):
        spectrum = decompose(np.frombuffer(content).reshape(size, size))
        spectrum.values.setflags(write=False)
        spectrum.vectors.setflags(write=False)
        return spectrum

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fit, "decompose", lambda matrix: remembered(matrix.tobytes(), len(matrix)))
        yield
