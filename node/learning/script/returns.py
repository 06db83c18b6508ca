"""Notices when a script's training returns to this member's earlier weights, and so discards the global model.

Loading the global model shifts the weights away from this member's last ones. A script that keeps its own copy of the
weights undoes that shift. Two tests find it, and both only read a sample of each parameter:

- In every round: at the first step or at the end, most weights are exactly those with which an earlier round ended.
- In the first rounds: the weights move back along the shift. Honest training does so too, toward this member's own
  optimum. So only the movement counts that neither the gradients nor PyTorch's own optimizers explain.

Undoing a share u of the shift makes members drift apart as if rounds were 1 / (1 - u) times as long. That is harmless
for Lookahead's one half, so only a larger share counts as discarding.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import torch
from blake3 import blake3
from torch.optim import Optimizer
from torch.optim.optimizer import register_optimizer_step_post_hook, register_optimizer_step_pre_hook

from node.base.messages import Message, is_warning
from node.learning.program.loader import format_names

SAMPLE_VALUES: Final = 256
"""Of each tensor."""
ROUNDS_REMEMBERED: Final = 200
ROUNDS_WATCHED: Final = 2
"""The rounds whose steps are watched. The first round of a process doesn't count, because it has no shift."""
TENSORS_WATCHED: Final = 32
"""Each is read three times in every step."""
UNDONE_MIN: Final = 0.05
"""The least share of the shift that is reported as undone."""
DISCARDED_MIN: Final = 0.6
"""The share from which the global model counts as discarded."""
ALIGNMENT_MIN: Final = 0.6
"""The least cosine between the movement and the way back."""
_RETURNED_SHARE_MIN: Final = 0.25
"""Of all watched values. A few small tensors can move back by chance."""
_RELOADED_SHARE_MIN: Final = 0.5
"""Of the values in tensors that have changed. A small or coarse tensor can converge to the same values again."""
_COPY_DISTANCE_MAX: Final = 0.5
"""An optimizer's state counts as a copy of the weights if it differs by less than this share of their norm."""
_CORNER_WIDTH: Final = 16
_VALUES_MIN: Final = 32
"""In a smaller tensor, many steps, or one of an unknown optimizer, often point back by chance."""
_UNEXPLAINED_MIN: Final = 0.15
"""If the honest directions leave less of the way back, what remains is noise."""

Tensors = dict[str, torch.Tensor]
Parameters = Callable[[], Mapping[str, torch.Tensor]]
"""Returns the averaged parameters, whose objects a script may replace."""


@dataclass(frozen=True, slots=True)
class _Round:
    """The samples at the start and at the end of a round."""

    loaded: Tensors
    trained: Tensors


@dataclass(frozen=True, slots=True)
class _Ending:
    """The digests of a `_Round`."""

    loaded: bytes
    trained: Mapping[str, bytes]


class ReturnWatcher:
    """Watches the rounds of one process, and reports at most one finding that stops the job."""

    def __init__(self, parameters: Parameters, warn: Callable[[str], None]) -> None:
        self._parameters = parameters
        self._sample = _Sample(parameters())
        self._warn = warn
        self._has_warned = False
        self._last: _Round | None = None
        self._endings: deque[_Ending] = deque(maxlen=ROUNDS_REMEMBERED)
        self._rounds_watched = 0

    @contextmanager
    def watching(self, *, is_shifted: bool, is_last: bool = False) -> Iterator[None]:
        """Watch one round. `is_shifted` is False if the loaded model is this member's own last one.

        The job's last round may end with a reload, such as of the best checkpoint, because no training follows.
        """
        sample = self._sample
        sample.follow(self._parameters())
        loaded = sample.weights()
        repeated: list[list[str]] = []

        def before_step(*_arguments: Any) -> None:
            if not torch.compiler.is_compiling() and not repeated:
                repeated.append(self._repeated(loaded, sample.weights()))

        movement = None
        last_step = _LastStep(sample)
        with ExitStack() as hooks:
            hooks.enter_context(register_optimizer_step_pre_hook(before_step))
            hooks.enter_context(register_optimizer_step_post_hook(last_step.after_step))
            if is_shifted and self._last is not None and self._rounds_watched < ROUNDS_WATCHED:
                self._rounds_watched += 1
                movement = _Movement(sample, loaded, self._last)
                hooks.enter_context(register_optimizer_step_pre_hook(movement.before_step))
                hooks.enter_context(register_optimizer_step_post_hook(movement.after_step))
            yield
        sample.follow(self._parameters())
        trained = sample.weights()
        if not is_last and last_step.is_overwritten():
            repeated.append(self._repeated(loaded, trained))
        self._last = _Round(loaded, trained)
        self._endings.append(_Ending(_digest(loaded.values()), {name: _digest([trained[name]]) for name in trained}))
        if reloaded := next(filter(None, repeated), None):
            self._report(_reloaded_warning(reloaded))
        elif movement is not None and (finding := movement.finding()) is not None:
            self._report(finding)

    def _report(self, finding: str) -> None:
        if not self._has_warned:
            self._has_warned = is_warning(finding)
            self._warn(finding)

    def _repeated(self, loaded: Tensors, weights: Tensors) -> list[str]:
        """The tensors that are as at the end of a round that started from another model."""
        start = _digest(loaded.values())
        earlier = [ending.trained for ending in self._endings if ending.loaded != start]
        changed = {name: value for name, value in weights.items() if not torch.equal(value, loaded[name])}
        names = []
        for name, value in changed.items():
            # A constant may be a bound to which the script clamps the tensor.
            if value.min() < value.max():
                digest = _digest([value])
                if any(trained.get(name) == digest for trained in earlier):
                    names.append(name)
        return names if _share(names, changed) >= _RELOADED_SHARE_MIN else []


class _Sample:
    """The same positions of each parameter in every round."""

    def __init__(self, parameters: Mapping[str, torch.Tensor]) -> None:
        self._parameters = parameters
        self._shapes = {name: value.shape for name, value in parameters.items() if value.numel()}
        self._positions = {name: _positions(shape) for name, shape in self._shapes.items()}
        self._largest = max(self._shapes, key=lambda name: self._shapes[name].numel(), default="")

    def follow(self, parameters: Mapping[str, torch.Tensor]) -> None:
        """Read these objects from now on."""
        self._parameters = {**self._parameters, **parameters}

    def weights(self, names: Iterable[str] | None = None) -> Tensors:
        return {name: self._take(name, self._parameters[name]) for name in names or self._shapes}

    def gradients(self, names: Iterable[str]) -> Tensors:
        """Those that are dense."""
        gradients = {}
        for name in names:
            gradient = self._parameters[name].grad
            if gradient is not None and gradient.layout == torch.strided:
                gradients[name] = self._take(name, gradient)
        return gradients

    def states(self, name: str, optimizer: Optimizer) -> list[torch.Tensor]:
        """The optimizer's tensors for a parameter that have its shape."""
        parameter = self._parameters[name]
        state = optimizer.state.get(parameter, {})
        tensors = [value for value in state.values() if isinstance(value, torch.Tensor)]
        dense = [value for value in tensors if value.layout == torch.strided and value.shape == parameter.shape]
        return [self._take(name, value) for value in dense]

    def largest(self) -> torch.Tensor:
        """A corner of the largest parameter. They stay on its device, so that no step waits for a GPU."""
        if not self._largest:
            return torch.empty(0, device="cpu")
        value = self._parameters[self._largest].detach().as_subclass(torch.Tensor)
        corner = tuple(slice(_CORNER_WIDTH) for _ in value.shape)
        return value[corner].clone()

    def _take(self, name: str, value: torch.Tensor) -> torch.Tensor:
        positions = self._positions[name]
        if value.shape != self._shapes[name]:
            # The end of the round reports that.
            return torch.full([len(positions[0])], math.nan, dtype=torch.float64, device="cpu")
        values: torch.Tensor = torch.atleast_1d(value.detach().as_subclass(torch.Tensor))  # type: ignore[no-untyped-call]
        return values[positions].cpu().double()


class _LastStep:
    """Tells a reload from training that converges to the same weights in every round."""

    def __init__(self, sample: _Sample) -> None:
        self._sample = sample
        self._weights: torch.Tensor | None = None

    def after_step(self, *_arguments: Any) -> None:
        if not torch.compiler.is_compiling():
            self._weights = self._sample.largest()

    def is_overwritten(self) -> bool:
        """Whether the weights differ from those that an optimizer has left last, if any."""
        return self._weights is None or not torch.equal(self._weights.cpu(), self._sample.largest().cpu())


class _Movement:
    """How one round moves some of the tensors, and what could explain that."""

    def __init__(self, sample: _Sample, loaded: Tensors, last: _Round) -> None:
        stride = math.ceil(len(loaded) / TENSORS_WATCHED)
        self._names = list(loaded)[:: stride or 1]
        self._sample = sample
        self._loaded = loaded
        self._last = last
        self._by_pytorch = {name: torch.zeros_like(loaded[name]) for name in self._names}
        self._gradient_sums = {name: torch.zeros_like(loaded[name]) for name in self._names}
        self._squared_sums = {name: torch.zeros_like(loaded[name]) for name in self._names}
        self._before_step = loaded
        self._after_step = loaded
        self._steps = 0
        self._undone = dict.fromkeys(self._names, 0.0)
        """The greatest share of each tensor's shift that was undone so far."""
        self._jumped: list[str] = []
        """The tensors in which the first step has discarded the global model."""
        self._unknown_optimizer: Optimizer | None = None
        """One that has taken a step, and is not PyTorch's."""

    def before_step(self, *_arguments: Any) -> None:
        if torch.compiler.is_compiling():
            return
        self._before_step = self._sample.weights(self._names)
        # After steps 1, 2, 4 and so on, because later training can bury an early jump.
        if self._steps.bit_count() == 1:
            self._measure(self._before_step)

    def after_step(self, optimizer: Optimizer, *_arguments: Any) -> None:
        if torch.compiler.is_compiling():
            return
        self._steps += 1
        self._after_step = self._sample.weights(self._names)
        for name, gradient in self._sample.gradients(self._names).items():
            self._gradient_sums[name] += gradient
            self._squared_sums[name] += gradient.square()
        if not type(optimizer).__module__.startswith("torch."):
            self._unknown_optimizer = optimizer
            return
        for name, value in self._after_step.items():
            self._by_pytorch[name] += value - self._before_step[name]

    def finding(self) -> str | None:
        """Describe the tensors that have moved back by the last step, if any have.

        What follows that step, such as copying in a moving average, affects no gradient, and cancels in the average.
        """
        self._measure(self._after_step)
        optimizer = self._unknown_optimizer
        if discarded := self._jumped or self._returned(DISCARDED_MIN, _VALUES_MIN):
            if optimizer is None:
                return _copy_warning(discarded)
            # Otherwise, its steps may just have reached this member's own optimum.
            if self._jumped or any(self._has_copy(optimizer, name) for name in discarded):
                return _optimizer_warning(discarded, type(optimizer).__name__)
        if returned := self._returned(UNDONE_MIN, self._values_min):
            return _pulled_back_note(returned)
        return None

    def _measure(self, weights: Tensors) -> None:
        for name in self._names:
            self._undone[name] = max(self._undone[name], self._undone_share(name, weights[name]))
        if self._steps == 1:
            self._jumped = self._returned(DISCARDED_MIN, self._values_min)

    @property
    def _values_min(self) -> int:
        return 1 if self._unknown_optimizer is None else _VALUES_MIN

    def _returned(self, undone_min: float, values_min: int) -> list[str]:
        watched = {name: self._loaded[name] for name in self._names if len(self._loaded[name]) >= values_min}
        names = [name for name in watched if self._undone[name] > undone_min]
        return names if _share(names, watched) >= _RETURNED_SHARE_MIN else []

    def _has_copy(self, optimizer: Optimizer, name: str) -> bool:
        known = (self._last.loaded[name], self._last.trained[name], self._after_step[name])
        for state in self._sample.states(name, optimizer):
            if any((state - weights).norm() < _COPY_DISTANCE_MAX * weights.norm() for weights in known):
                return True
        return False

    def _undone_share(self, name: str, weights: torch.Tensor) -> float:
        whole_way = self._last.trained[name] - self._loaded[name]
        # Momentum, and the pull of this member's data, continue the last round's update.
        last_update = self._last.trained[name] - self._last.loaded[name]
        like_sgd = self._gradient_sums[name]
        like_adam = like_sgd / self._squared_sums[name].sqrt()
        honest = [last_update, self._by_pytorch[name], like_sgd, like_adam]
        way_back = _residual(whole_way, honest)
        if not way_back.norm() > _UNEXPLAINED_MIN * whole_way.norm():
            return 0.0
        movement = _residual(weights - self._loaded[name], honest)
        product = movement @ way_back
        if not product > ALIGNMENT_MIN * movement.norm() * way_back.norm():
            return 0.0
        return float(product / way_back.square().sum())


def _share(names: list[str], samples: Tensors) -> float:
    """The share of all sampled values that these tensors have."""
    return sum(len(samples[name]) for name in names) / max(1, sum(map(len, samples.values())))


def _residual(vector: torch.Tensor, directions: list[torch.Tensor]) -> torch.Tensor:
    """What a regression on these directions leaves of the vector."""
    columns = torch.stack(directions, dim=1).nan_to_num(0, 0, 0)
    columns = (columns / columns.norm(dim=0)).nan_to_num(0, 0, 0)
    explained: torch.Tensor = columns @ (torch.linalg.pinv(columns, rtol=1e-6) @ vector)
    return vector - explained


def shift(parameters: Mapping[str, torch.Tensor]) -> None:
    """Move each parameter at random by half of its size, in place of the other members' training."""
    generator = torch.Generator().manual_seed(0)
    for value in parameters.values():
        weights = torch.atleast_1d(value.detach())  # type: ignore[no-untyped-call]
        size = float(torch.linalg.vector_norm(weights)) / math.sqrt(max(1, weights.numel()))
        # A product of a column and a row needs no second copy of a large tensor.
        signs = torch.randn([*weights.shape[:-1], 1], generator=generator, device="cpu").sign()
        row = torch.randn(weights.shape[-1], generator=generator, device="cpu")
        weights.addcmul_(signs.to(weights), row.to(weights), value=size / 2)


def _positions(shape: torch.Size) -> tuple[torch.Tensor, ...]:
    count = shape.numel()
    flat = np.arange(count) if count <= SAMPLE_VALUES else np.random.default_rng(0).integers(count, size=SAMPLE_VALUES)
    return tuple(torch.from_numpy(axis.copy()) for axis in np.unravel_index(flat, shape or (1,)))


def _digest(samples: Iterable[torch.Tensor]) -> bytes:
    return blake3(b"".join(sample.numpy().tobytes() for sample in samples)).digest()


def _reloaded_warning(names: list[str]) -> str:
    return Message.finding(
        "weights-reloaded",
        "the script sets {tensors} back to this member's weights of an earlier round, and so discards the global "
        "model. Don't load a best checkpoint or another saved copy inside the loop: the job selects the best model "
        'itself, and end_with="best" loads it after the loop.',
        tensors=format_names(names),
    )


def _copy_warning(names: list[str]) -> str:
    return Message.finding(
        "copy-discards-model",
        "training moves tensors such as {tensors} back to this member's own earlier weights, and so discards the "
        "global model that each round loads. The script keeps a copy of them, such as float32 master weights. Set that "
        "copy from the model at the start of each round.",
        tensors=format_names(names[:3]),
    )


def _optimizer_warning(names: list[str], optimizer: str) -> str:
    return Message.finding(
        "optimizer-discards-model",
        "training moves tensors such as {tensors} back to this member's own earlier weights, and so discards the "
        "global model that each round loads. Probably the optimizer {optimizer} keeps a copy of them: create it inside "
        "the loop, or use another one, such as AdamW. If the script keeps a copy, set that from the model at the start "
        "of each round.",
        optimizer=optimizer,
        tensors=format_names(names[:3]),
    )


def _pulled_back_note(names: list[str]) -> str:
    return Message.finding(
        "weights-pulled-back",
        "training moves tensors such as {tensors} toward this member's own earlier weights, as Lookahead or a long "
        "round does. If the score suffers, shorten the rounds, or create the optimizer inside the loop.",
        tensors=format_names(names[:3]),
    )
