"""Notices if a script seeds the global generators in its loop, which replaces the round's secret seeds."""

import random
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import numpy as np
import torch

from node.base.messages import Message

NOISE_LIBRARIES: Final = frozenset(
    ("opacus", "fastDP", "private_transformers", "dp_transformers", "diffprivlib", "pyvacy")
)
"""They draw privacy noise from the global generators."""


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
        warn(_finding(" and ".join(sorted(reseeded))))


def _finding(functions: str) -> str:
    """Many scripts seed each epoch, which does no harm unless they add noise."""
    if libraries := sorted(NOISE_LIBRARIES & sys.modules.keys()):
        return Message.finding(
            "seed-replaced",
            "the script calls {functions} in its loop, which replaces the round's secret seed. The noise that "
            "{library} adds is then predictable, and protects nothing. Seed only before the loop.",
            functions=functions,
            library=libraries[0],
        )
    return Message.finding(
        "seed-in-loop",
        "the script calls {functions} in its loop, which replaces the round's secret seed. If it adds noise for "
        "privacy, seed only before the loop.",
        functions=functions,
    )
