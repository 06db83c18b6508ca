"""A convolutional network that classifies 28x28 images of handwritten digits.

Data: a Parquet file with the columns `pixels` and `digit`.
"""

from typing import Any

import numpy as np
import pyarrow.parquet
from torch import nn


def build_model(config: dict[str, Any]) -> nn.Module:
    """Build a small CNN with about 50,000 parameters."""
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
    """Return the images, scaled from 0 (white) to 1 (black), and their labels."""
    table = pyarrow.parquet.read_table(path, page_checksum_verification=True)
    # Each cell holds one image as 784 bytes in row-major order.
    pixels = np.frombuffer(b"".join(table["pixels"].to_pylist()), np.uint8)
    return pixels.reshape(-1, 1, 28, 28).astype(np.float32) / 255, table["digit"].to_numpy()
