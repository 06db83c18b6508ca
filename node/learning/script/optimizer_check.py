"""Tests that a loaded model survives the steps of a script's optimizers.

An optimizer such as MADGRAD computes the weights from its own state, and so undoes the loading of the global model. To
find that out, two copies of it take the same steps with the same made-up gradients, one from shifted weights. The
shift stands for the other members' training, and must still be there afterwards. The optimizer itself is only read.
"""

import copy
import inspect
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib import import_module
from numbers import Number
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet, ref

import torch
from torch import distributed, nn
from torch.optim import Optimizer
from torch.optim.optimizer import register_optimizer_step_pre_hook

from node.base.messages import Message
from node.learning.program.loader import format_names
from node.learning.script.isolation import kept_random_state
from node.learning.script.process_group import has_process_group

STEPS: Final = 30
SURVIVING_MIN: Final = 0.75
"""The share of the shift that must be left after a round."""
VALUES_MAX: Final = 1 << 18
"""With more parameters, the copies have only a corner of each tensor."""
_CORNER: Final = 8
_ROUND_STEPS_MAX: Final = 1000 * STEPS
"""Extrapolating further would turn rounding errors into a loss."""
_CONTAINERS: Final = (Mapping, list, tuple, set)
_DATA: Final = (*_CONTAINERS, torch.Tensor, Optimizer, Number, str, type(None))


class OptimizerCheck:
    """Tests each optimizer once, at its first step after a model has been loaded under it."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._names: Mapping[int, str] = {}
        # A strong reference would keep a temporary optimizer's tensors alive, and they would count as strays.
        self._steps: WeakKeyDictionary[Optimizer, int] = WeakKeyDictionary()
        self._wrappers: WeakKeyDictionary[Optimizer, ref[Any]] = WeakKeyDictionary()
        self._last_rounds: WeakKeyDictionary[Optimizer, tuple[int, str]] = WeakKeyDictionary()
        """The number of steps in each optimizer's last round, and a fingerprint of its state at the end."""
        self._tested: WeakSet[Optimizer] = WeakSet()

    @contextmanager
    def watching(self, parameters: Mapping[str, torch.Tensor]) -> Iterator[None]:
        """Watch one round. `parameters` are those that are averaged."""
        self._names = {id(value): name for name, value in parameters.items()}
        with register_optimizer_step_pre_hook(self._before_step):
            yield
        for optimizer, steps in list(self._steps.items()):
            # An optimizer's state can have tensors of any kind.
            with suppress(RuntimeError, TypeError):
                self._last_rounds[optimizer] = steps, _fingerprint(self._wrappers[optimizer]() or optimizer)
        self._steps.clear()

    def _before_step(self, optimizer: Optimizer, arguments: tuple[Any, ...], keywords: Mapping[str, Any]) -> None:
        if torch.compiler.is_compiling() or optimizer in self._tested:
            return
        if optimizer in self._steps:
            self._steps[optimizer] += 1
            return
        outermost = _outermost(optimizer)
        if optimizer not in self._last_rounds:
            self._steps[optimizer], self._wrappers[optimizer] = 1, ref(outermost)
            return
        self._tested.add(optimizer)
        has_closure = any(map(callable, (*arguments[1:], *keywords.values())))
        # An optimizer's own code can raise anything if it cannot be copied, or cannot use the made-up gradients.
        with _without_global_hooks(), suppress(Exception):
            self._test(outermost, *self._last_rounds[optimizer], has_closure=has_closure)

    def _test(self, optimizer: Any, round_steps: int, fingerprint: str, *, has_closure: bool) -> None:
        if _fingerprint(optimizer) != fingerprint:
            # The script has brought the optimizer's state up to date itself.
            return
        if has_process_group() and distributed.get_world_size() > 1 and "torch." not in type(optimizer).__module__:
            # Its step may wait for the other ranks.
            return
        plain, shifted = _Copy(optimizer, self._names), _Copy(optimizer, self._names)
        lost = _lost_shifts(plain, shifted, round_steps, has_closure=has_closure)
        if lost and not self._loses_without_state(optimizer, round_steps, has_closure=has_closure):
            self._warn(
                Message.warning(
                    "optimizer-discards-model",
                    "the optimizer {optimizer} moves {tensors} back to its own copy of the weights, and so overwrites "
                    "the global model that each round loads. Create the optimizer inside the loop, so that it starts "
                    "from that model, or use another one, such as AdamW.",
                    optimizer=type(optimizer).__name__,
                    tensors=format_names(lost),
                )
            )

    def _loses_without_state(self, optimizer: Any, round_steps: int, *, has_closure: bool) -> bool:
        """Whether the update rule itself shrinks the shift, as it does if it normalizes the weights."""
        # The optimizer's own code can raise anything without its state.
        with suppress(Exception):
            plain, shifted = _Copy(optimizer, self._names), _Copy(optimizer, self._names)
            if plain.forget() and shifted.forget():
                return bool(_lost_shifts(plain, shifted, round_steps, has_closure=has_closure))
        return False


class _Copy:
    """An optimizer with its own parameters and state, and without weight decay, which would shrink the shift."""

    def __init__(self, optimizer: Any, names: Mapping[int, str]) -> None:
        contents = list(_contents(optimizer))
        if any(isinstance(value, nn.Module) or getattr(value, "__closure__", None) for value in contents):
            raise TypeError("a copy would be too large, or could change the original")
        originals = _parameters(optimizer)
        is_large = sum(value.numel() for value in originals) > VALUES_MAX
        copies: dict[int, Any] = {id(one): _copied(one, is_large) for one in contents if isinstance(one, torch.Tensor)}
        # `deepcopy` would drop an optimizer's own attributes.
        nested = [value for value in contents if value is optimizer or isinstance(value, Optimizer)]
        copies |= {id(value): object.__new__(type(value)) for value in nested}
        for value in nested:
            vars(copies[id(value)]).update(copy.deepcopy(_attributes(value), copies))
        self._optimizer = copies[id(optimizer)]
        self.parameters = {names[id(value)]: copies[id(value)] for value in originals if id(value) in names}
        for group in self._optimizer.param_groups:
            group.update({key: 0.0 for key in group if key in ("weight_decay", "wd")})

    def forget(self) -> bool:
        """Clear the state. Returns False if an attribute could still hold a copy of the weights."""
        self._optimizer.state.clear()
        holds_only_data = all(isinstance(value, _DATA) for value in _contents(self._optimizer))
        return holds_only_data and not _state_tensors(self._optimizer)

    def train(self, *, has_closure: bool) -> None:
        """Take the same steps as any other copy."""
        generator = torch.Generator().manual_seed(1)
        closure = [lambda: torch.ones(())] if has_closure else []
        with kept_random_state():
            for _ in range(STEPS):
                for value in _parameters(self._optimizer):
                    value.grad = 0.01 * torch.randn(value.shape, generator=generator).to(value)
                self._optimizer.step(*closure)


def _lost_shifts(plain: _Copy, shifted: _Copy, round_steps: int, *, has_closure: bool) -> list[str]:
    """Shift one copy's weights, and train both. If too little of the shift is left, name the tensors that lost it."""
    generator = torch.Generator().manual_seed(0)
    shifts = {name: _shift(value, generator) for name, value in shifted.parameters.items()}
    plain.train(has_closure=has_closure)
    shifted.train(has_closure=has_closure)
    left = {name: (shifted.parameters[name] - plain.parameters[name]).detach() for name in shifts}
    kept = {name: float((left[name] * shift).sum()) for name, shift in shifts.items()}
    sizes = {name: float(shift.square().sum()) for name, shift in shifts.items()}
    # The loss of each step adds up over the round.
    share_min = SURVIVING_MIN ** (STEPS / min(max(round_steps, STEPS), _ROUND_STEPS_MAX))
    if sum(kept.values()) < share_min * sum(sizes.values()):
        return [name for name in shifts if kept[name] < share_min * sizes[name]]
    return []


@contextmanager
def _without_global_hooks() -> Iterator[None]:
    """Hide the copies' steps from the hooks on all optimizers, to which they would look like the script's own."""
    variables = vars(import_module("torch.optim.optimizer"))
    hooks = {name: variables[name] for name in ("_global_optimizer_pre_hooks", "_global_optimizer_post_hooks")}
    # PyTorch is iterating over the originals, so they must not change.
    variables.update({name: OrderedDict() for name in hooks})
    try:
        yield
    finally:
        variables.update(hooks)


def _outermost(optimizer: Optimizer) -> Any:
    """The optimizer, or a wrapper such as Lookahead whose `step` has called it and that holds only data."""
    outermost: Any = optimizer
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        owner = frame.f_locals.get("self") if frame.f_code.co_name == "step" else None
        values = getattr(owner, "__dict__", {}).values()
        is_wrapper = any(value is outermost for value in values) and hasattr(owner, "param_groups")
        # Those of Opacus and of frameworks refer to more, such as an accountant, which a step would change.
        if is_wrapper and all(isinstance(value, _DATA) for value in _attributes(owner).values()):
            outermost = owner
    return outermost


def _attributes(optimizer: Any) -> dict[str, Any]:
    """Without hooks, and without the `step` that a scheduler adds, which would call the original."""
    attributes = {name: value for name, value in vars(optimizer).items() if name != "step"}
    return attributes | {name: OrderedDict() for name in attributes if name.endswith("_hooks")}


def _contents(optimizer: Any) -> Iterator[Any]:
    """The optimizer and all that it holds, also inside containers and other optimizers."""
    pending, seen = [optimizer], {}
    while pending:
        value = pending.pop()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        yield value
        if value is optimizer or isinstance(value, Optimizer):
            pending += _attributes(value).values()
        elif isinstance(value, Mapping):
            pending += [*value.keys(), *value.values()]
        elif isinstance(value, _CONTAINERS):
            pending += value


def _parameters(optimizer: Any) -> list[torch.Tensor]:
    return [value for group in optimizer.param_groups for value in group["params"]]


def _fingerprint(optimizer: Any) -> str:
    """Changes if the script changes a tensor of the optimizer's state."""
    return repr([value.detach().sum().item() for value in _state_tensors(optimizer)])


def _state_tensors(optimizer: Any) -> list[torch.Tensor]:
    parameters = set(map(id, _parameters(optimizer)))
    tensors = (value for value in _contents(optimizer) if isinstance(value, torch.Tensor))
    return [value for value in tensors if value.dim() and id(value) not in parameters]


def _copied(value: torch.Tensor, is_large: bool) -> torch.Tensor:
    part = value.detach()[(slice(_CORNER),) * value.dim()] if is_large else value.detach()
    # In 16 bits, rounding would blur the comparison.
    part = part.to(torch.float32 if part.is_floating_point() and part.element_size() == 2 else part.dtype, copy=True)
    return nn.Parameter(part.contiguous()) if isinstance(value, nn.Parameter) else part.contiguous()


def _shift(value: torch.Tensor, generator: torch.Generator) -> torch.Tensor:
    """Move each weight by about a tenth, and return the change."""
    weights = value.detach()
    shift = 0.1 * (weights.abs() + 0.1) * torch.randn(weights.shape, generator=generator).to(weights).sign()
    weights.add_(shift)
    return shift
