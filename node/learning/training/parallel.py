"""The default training loop on several ranks, with `DistributedDataParallel` (Li et al. 2020, "PyTorch Distributed").

All ranks draw the same batches, and each reads one slice of them. A slice's loss is weighted by its share of the batch,
so the averaged gradient is that of the whole batch, however unevenly it divides.
"""

import hashlib
import math
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, NoReturn

import numpy as np
import torch
from torch import distributed, nn
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.parallel import DistributedDataParallel

from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Indices
from node.learning.data.batches import Batch, Batches
from node.learning.program.loader import program_function
from node.learning.program.modules import averaged_tensors
from node.learning.program.seeding import seed_everything
from node.learning.spec.columns import Survival
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import loss_function

TIMEOUT_S: Final = 120.0
"""How long a rank waits for the others. Then gloo raises an error, and NCCL's watchdog ends the process."""
_IGNORED_CLASS: Final = -100
"""The default `ignore_index` of torch's cross-entropy."""


@dataclass(frozen=True, slots=True)
class Rank:
    """One process of a group on this machine."""

    index: int
    size: int
    store: str
    """The file through which the ranks find each other."""


def why_one_process(recipe: Recipe) -> str | None:
    """Why the job's batches cannot be split across ranks, or None. Raises `ProgramError`."""
    if recipe.privacy is not None:
        return "differential privacy clips and adds noise in one place"
    if isinstance(recipe.label, Survival):
        return "the Cox loss compares all rows of a batch"
    if program_function(recipe, "train") is not None:
        return "the program has its own training loop"
    return None


def parallel_loop(
    rank: Rank,
    recipe: Recipe,
    network: nn.Module,
    batches: Batches,
    step: Callable[[], None],
    seed: str,
    *,
    secret_seeds: bool,
) -> float:
    """Train for one round, together with the other ranks, after `join`. Returns the mean loss of the last epoch.

    `seed` is the round's seed, which covers the data. With `secret_seeds`, each rank has seeded its own generators.
    Raises `LearnerError`, or `RuntimeError` if a rank is lost.
    """
    device = next(network.parameters()).device
    if device.type not in ("cpu", "cuda"):
        raise LearnerError(f"torch.distributed does not support the device {device.type}")
    # NCCL connects in the first collective, where its watchdog does not apply yet.
    with deadline(lambda: abandon("the ranks could not connect; set NCCL_DEBUG=INFO to log why")):
        _require_same_seed(seed, device)
    # Ranks must not share dropout masks or augmentations.
    if not secret_seeds:
        seed_everything(_integer_of(f"{seed} {rank.index}"))
    torch.set_num_threads(max(1, torch.get_num_threads() // rank.size))
    # Batch statistics end up in the update, so the minimum batch size must then hold for each slice.
    rows_min = batches.rows_min if _has_batch_statistics(network) else 1
    may_ignore = bool(recipe.classes) and recipe.uses_load_data and program_function(recipe, "loss") is None
    if (limit := batches.limit) is not None:
        limit.on_any_rank = lambda is_over: _sum(is_over, device) > 0
    total, rows = math.nan, 0
    steps = 0
    with _dense_gradients(network):
        # Every rank has loaded the same base model, so there is nothing to broadcast first.
        loss_of = DistributedDataParallel(
            _Loss(recipe, network),
            init_sync=False,
            find_unused_parameters=isinstance(recipe.model, Program),
            gradient_as_bucket_view=True,
        )
        for epoch in range(1, batches.epochs + 1):
            total, rows = 0.0, 0
            order = _draw_together(rank, batches, epoch)
            counts = [max(1, min(rank.size, len(whole) // rows_min)) for whole in order]
            # A spare rank must still join the all-reduce, so it repeats another's slice with weight 0.
            slices = [np.array_split(whole, n)[rank.index % n] for whole, n in zip(order, counts, strict=True)]
            for (indices, batch), whole, count in zip(batches.read(epoch, slices), order, counts, strict=True):
                share = len(indices) / len(whole) if rank.index < count else 0.0
                if may_ignore and batch.weights is None and _is_mask(batch.targets):
                    # Cross-entropy averages over the elements of a mask that are not ignored.
                    share = _share_of(int((batch.targets != _IGNORED_CLASS).sum()) if share else 0, device)
                elif batches.has_own_collate and batch.targets is not None:
                    share = _share_of(len(batch.targets) if share else 0, device)
                loss = loss_of(batch)
                (loss * (share * rank.size)).backward()
                step()
                total += loss.item() * share * len(whole) if share else 0.0
                if not math.isfinite(total):
                    raise LearnerError("the loss became NaN or infinite")
                rows += len(whole)
                steps += 1
                if limit is not None and limit.is_reached(steps):
                    return _sum(total, device) / rows
    return _sum(total, device) / rows


def _draw_together(rank: Rank, batches: Batches, epoch: int) -> list[Indices]:
    """Return rank 0's batches. A program's sampler may use the global generators, which differ between ranks."""
    if not batches.has_own_order:
        return batches.draw(epoch)
    order: list[Any] = [batches.draw(epoch) if rank.index == 0 else None]
    distributed.broadcast_object_list(order)
    return order[0]  # type: ignore[no-any-return]


def join(rank: Rank) -> None:
    """Join the process group, once. Only from then on does a rank notice that another has failed."""
    if not distributed.is_initialized():
        distributed.init_process_group(
            "cpu:gloo,cuda:nccl" if torch.cuda.is_available() and distributed.is_nccl_available() else "gloo",
            store=distributed.FileStore(rank.store, rank.size),  # type: ignore[attr-defined]
            rank=rank.index,
            world_size=rank.size,
            timeout=timedelta(seconds=TIMEOUT_S),
        )


def leave() -> None:
    """Leave the process group, if this process is in one."""
    if distributed.is_available() and distributed.is_initialized():
        distributed.destroy_process_group()


@contextmanager
def deadline(on_timeout: Callable[[], None]) -> Iterator[None]:
    """Call `on_timeout` in another thread if the block takes longer than `TIMEOUT_S`."""
    timer = threading.Timer(TIMEOUT_S, on_timeout)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def abandon(reason: str) -> NoReturn:
    """End this process, whose main thread is stuck in a collective. The reason goes to the job's log."""
    os.write(2, f"\n{' '.join(reason.split())}\n".encode(errors="replace"))
    os._exit(1)


class _Loss(nn.Module):
    """Puts the loss inside DDP's forward pass, so that a program's `loss` still gets its own model."""

    def __init__(self, recipe: Recipe, network: nn.Module) -> None:
        super().__init__()
        self.network = network
        self._loss_of = loss_function(recipe)

    def forward(self, batch: Batch) -> torch.Tensor:
        return self._loss_of(self.network, *batch)


def _require_same_seed(seed: str, device: torch.device) -> None:
    own = _integer_of(seed)
    extremes = torch.tensor([own, -own], device=device)
    distributed.all_reduce(extremes, distributed.ReduceOp.MAX)
    if extremes.tolist() != [own, -own]:
        raise LearnerError("the ranks loaded different examples; make load_data return the same ones in every process")


def _integer_of(seed: str) -> int:
    return int.from_bytes(hashlib.sha256(seed.encode()).digest()[:7], "big")


def _has_batch_statistics(network: nn.Module) -> bool:
    has_buffers = any(not isinstance(value, nn.Parameter) for _, value in averaged_tensors(network))
    return has_buffers or any(isinstance(layer, _BatchNorm) and layer.training for layer in network.modules())


@contextmanager
def _dense_gradients(network: nn.Module) -> Iterator[None]:
    """NCCL cannot reduce sparse gradients, and the optimizer would make them dense anyway."""
    with ExitStack() as stack:
        for layer in network.modules():
            if isinstance(layer, nn.Embedding | nn.EmbeddingBag) and layer.sparse:
                layer.sparse = False
                stack.callback(setattr, layer, "sparse", True)
        yield


def _is_mask(targets: torch.Tensor) -> bool:
    return targets.ndim > 1 and not targets.is_floating_point()


def _share_of(own: int, device: torch.device) -> float:
    whole = _sum(own, device)
    return own / whole if whole else math.nan


def _sum(value: float, device: torch.device) -> float:
    total = torch.tensor(value, dtype=torch.float64, device=device)
    distributed.all_reduce(total)
    return total.item()
