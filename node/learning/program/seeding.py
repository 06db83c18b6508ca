"""Seeds the global random number generators: from a known seed, or secretly.

Custom code may add noise to what it sends, as Opacus and Flower's `LocalDpMod` do. Anyone who can replay the generators
can subtract that noise, so such code gets secret seeds.
"""

import hashlib
import random
import secrets
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

import numpy as np
import torch
from torch.utils.data import DataLoader, get_worker_info

from node.base.gpus import may_have_gpu
from node.base.ml.ports import LearnerError
from node.learning.program.catalog import needs_secret_seeds
from node.learning.spec.recipe import Recipe

_SECRET_BYTES: Final = 32
_TORCH_STATE: Final = slice(3, 3 + 624)
"""The Mersenne Twister's state among the 64-bit words of `torch.get_rng_state()`."""
_may_have_gpu: Final = cache(may_have_gpu)
_iterate_loader: Final = DataLoader.__iter__


def round_secret(recipe: Recipe) -> str | None:
    """A new secret for one attempt at a training round, or None if the job is reproducible."""
    return secrets.token_hex(_SECRET_BYTES) if needs_secret_seeds(recipe) else None


def seed_everything(seed: int) -> None:
    """Seed the global generators of torch, NumPy and `random`, and NumPy generators that are created without a seed."""
    _seed_torch(seed)
    np.random.seed([seed % 2**32, (seed >> 32) % 2**32])
    random.seed(seed)
    # A data loader reseeds `random` in each worker and epoch.
    _set_numpy_entropy(random.getrandbits)
    DataLoader.__iter__ = _iterate_loader  # type: ignore[method-assign]


def seed_secretly() -> None:
    """Seed the same generators from the operating system, and those of data loader workers until `seed_everything`.

    Raises `LearnerError`.
    """
    _fill_generators(secrets.token_bytes(_SECRET_BYTES))
    workers_key = secrets.token_bytes(_SECRET_BYTES)

    # torch seeds each worker with 32 bits, and has no global hook for the loaders that a program creates itself.
    def iterate(loader: DataLoader[Any]) -> Any:
        own = loader.worker_init_fn
        loader.worker_init_fn = partial(_seed_worker, workers_key, own)
        try:
            return _iterate_loader(loader)
        finally:
            loader.worker_init_fn = own

    DataLoader.__iter__ = iterate  # type: ignore[method-assign]


def _seed_worker(key: bytes, worker_init_fn: Callable[[int], None] | None, worker_id: int) -> None:
    worker = get_worker_info()
    assert worker is not None, "this is a data loader's worker"
    # Loaders that a program seeds alike, such as one for images and one for their masks, must still draw alike.
    _fill_generators(key + str(worker.seed).encode())
    if worker_init_fn is not None:
        worker_init_fn(worker_id)


def _fill_generators(key: bytes) -> None:
    """Derive each generator's whole state from the key. A 32-bit seed could be found by brute force."""

    def derive(name: bytes, size_bytes: int) -> bytes:
        return hashlib.shake_256(name + b" " + key).digest(size_bytes)

    random.seed(derive(b"random", _SECRET_BYTES))
    np.random.seed(np.frombuffer(derive(b"numpy", _SECRET_BYTES), np.uint32))
    _set_numpy_entropy(secrets.randbits)
    # A GPU's generator takes all 64 bits, but the CPU's only 32.
    seed = int.from_bytes(derive(b"torch", 8))
    state = _seed_torch(seed).get_state()
    words = state.numpy().view(np.uint64)[_TORCH_STATE]
    if words[0] != seed % 2**32:
        raise LearnerError(f"Cannot seed the generator of torch {torch.__version__}. Install a supported version.")
    words[:] = np.frombuffer(derive(b"torch state", 4 * len(words)), np.uint32)
    torch.set_rng_state(state)


def _seed_torch(seed: int) -> torch.Generator:
    # `torch.manual_seed` formats a stack trace for each kind of accelerator, even on a machine that has none.
    accelerator = torch.accelerator.current_accelerator()
    if accelerator is None or (accelerator.type == "cuda" and not _may_have_gpu()):
        return torch.default_generator.manual_seed(seed)
    return torch.manual_seed(seed)


def _set_numpy_entropy(randbits: Callable[[int], int]) -> None:
    """Set where `default_rng()` gets its entropy if it has no seed."""
    vars(np.random.bit_generator)["randbits"] = randbits
