"""Chooses what a learning process computes on: cores of the processor, or a GPU."""

import os
from functools import cache

import torch

from node.learning.spec.recipe import DEVICE_VARIABLE, THREADS_VARIABLE

SMALL_VALUES_MAX = 100_000
"""Up to so many parameters one core is the quickest: the others would mostly wait for each other."""


def prepare_for(values: int) -> torch.device:
    """Where a model of so many parameters is trained; sets the number of threads, too."""
    if values <= SMALL_VALUES_MAX:
        torch.set_num_threads(1)
        return torch.device("cpu")
    torch.set_num_threads(int(os.environ.get(THREADS_VARIABLE, "1")))
    return _device()


@cache
def _device() -> torch.device:
    wanted = os.environ.get(DEVICE_VARIABLE, "auto")
    if wanted != "auto":
        return torch.device(wanted)
    if torch.cuda.is_available():
        return torch.device("cuda")
    return torch.device("mps" if torch.backends.mps.is_available() else "cpu")
