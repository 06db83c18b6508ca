"""These tests need Flower, so only scripts/test --with integrations runs them."""

import numpy as np
import pytest


@pytest.fixture(scope="session")
def data(tmp_path_factory):
    """A linearly separable problem with noise. The apps select their rows by partition id."""
    generator, path = np.random.default_rng(0), tmp_path_factory.mktemp("data") / "rows.npz"
    inputs = generator.normal(size=(640, 8))
    labels = (inputs @ generator.normal(size=8) + generator.normal(size=640) > 0).astype(np.int64)
    np.savez(path, x_train=inputs[:400], y_train=labels[:400], x_test=inputs[400:], y_test=labels[400:])
    return path
