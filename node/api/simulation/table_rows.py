"""Compares the rows of a script's tables that the simulated sites have changed."""

from collections.abc import Iterable
from pathlib import Path

import numpy as np
import safetensors.numpy

from node.learning.spec.shared_tables import exclusive_rows_warning


def exclusive_rows_warnings(files: Iterable[Path]) -> list[str]:
    """Warn of the tables with many rows that only one site changes. A site without a file has measured nothing."""
    sites = [safetensors.numpy.load_file(file) for file in files if file.exists()]
    counts = {}
    for name in sites[0] if sites else ():
        changers = np.sum([masks[name] for masks in sites if name in masks], axis=0)
        counts[name] = (int(np.sum(changers == 1)), int(np.sum(changers > 0)))
    return exclusive_rows_warning(counts)
