"""A convolutional network that reads digits: 28 by 28 pixels, from a Parquet file with the columns pixels and digit."""

from typing import Any

import numpy as np
import pyarrow.parquet
from torch import nn


def build_model(config: dict[str, Any]) -> nn.Module:
    """50,000 parameters."""
    return nn.Sequential(
        nn.Conv2d(1, 16, 3, padding=1),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Conv2d(16, 32, 3, padding=1),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Flatten(),
        nn.Linear(32 * 7 * 7, 28),
        nn.ReLU(),
        nn.Linear(28, config["outputs"]),
    )


def load_data(path: str, config: dict[str, Any]) -> tuple[Any, Any]:
    """The images, from 0 for white to 1 for black, and the digits."""
    table = pyarrow.parquet.read_table(path, page_checksum_verification=True)
    # A cell has an image's 784 bytes, row by row.
    pixels = np.frombuffer(b"".join(table["pixels"].to_pylist()), np.uint8)
    return pixels.reshape(-1, 1, 28, 28).astype(np.float32) / 255, table["digit"].to_numpy()
