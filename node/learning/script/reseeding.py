"""Notices if a script seeds the global generators in its loop, which replaces the round's secret seeds."""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
import torch

from node.base.messages import Message


@contextmanager
def watching_seeds(warn: Callable[[str], None]) -> Iterator[None]:
    """Call `warn` afterwards if the code inside has chosen a seed for torch, NumPy or `random`."""
    reseeded: dict[str, None] = {}
    # Only torch remembers its seed, so the others' functions are wrapped.
    secret, numpy_seed, random_seed = torch.initial_seed(), np.random.seed, random.seed

    def recording(name: str, seed: Callable[..., Any]) -> Any:
        def call(*arguments: Any, **options: Any) -> Any:
            # Without a value, the seed comes from the operating system.
            if any(value is not None for value in (*arguments, *options.values())):
                reseeded[name] = None
            return seed(*arguments, **options)

        return call

    np.random.seed, random.seed = recording("numpy.random.seed", numpy_seed), recording("random.seed", random_seed)
    try:
        yield
    finally:
        np.random.seed, random.seed = numpy_seed, random_seed
    if torch.initial_seed() != secret:
        reseeded["torch.manual_seed"] = None
    if reseeded:
        warn(
            Message.finding(
                "seed-replaced",
                "the script calls {functions} in its loop, which replaces the round's secret seed. Any noise that it "
                "adds, as with Opacus, is then predictable, and protects nothing. Seed only before the loop or, if the "
                "script adds no noise, set `reproducible = true` in [recipe].",
                functions=" and ".join(sorted(reseeded)),
            )
        )
