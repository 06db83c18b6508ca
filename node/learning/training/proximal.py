"""FedProx (Li et al. 2020): a penalty of mu / 2 * |parameters - base model|^2 that limits local drift."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import nn
from torch.optim.optimizer import Optimizer, register_optimizer_step_pre_hook

from node.learning.program.errors import ProgramError


class ProximalTerm:
    """Adds the penalty's gradient. The network's parameters at construction are the base model."""

    def __init__(self, network: nn.Module, mu: float) -> None:
        self._mu = mu
        self._base: dict[torch.Tensor, torch.Tensor] = {
            value: value.detach().clone() for value in network.parameters() if mu and value.requires_grad
        }

    @torch.no_grad()
    def add_gradient(self, parameters: Iterable[torch.Tensor] | None = None) -> bool:
        """Add to the gradients of `parameters` (default: all), and return whether any of them had one."""
        is_added = False
        for value in self._base if parameters is None else parameters:
            if value.grad is not None and value in self._base:
                value.grad.add_(value - self._base[value], alpha=self._mu)
                is_added = True
        return is_added

    @contextmanager
    def in_torch_optimizers(self) -> Iterator[None]:
        """Add the gradient before each `torch.optim` step of a program's `train`. Raises `ProgramError` if none ran."""
        if not self._mu:
            yield
            return
        is_applied = False

        def before_step(optimizer: Optimizer, arguments: tuple[Any, ...], keywords: dict[str, Any]) -> None:
            nonlocal is_applied
            # A closure recomputes the gradients, which would discard the term.
            if any(map(callable, (*arguments[1:], *keywords.values()))):
                raise ProgramError("proximal_mu does not work with optimizer.step(closure). Remove one of them.")
            is_applied |= self.add_gradient(value for group in optimizer.param_groups for value in group["params"])

        with register_optimizer_step_pre_hook(before_step):
            yield
        if not is_applied:
            raise ProgramError(
                "proximal_mu requires the program's `train` to update the model with a torch.optim optimizer. "
                "Use one, or remove proximal_mu."
            )
