"""`lepton.private`, and its part in the rounds of `lepton.rounds`."""

import gc
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import safetensors.torch
import torch
from torch import nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler
from torch.utils.data import IterableDataset

from node.base.messages import Message, is_warning, without_label
from node.learning.program.loader import format_names
from node.learning.script.environment import ScriptError, in_job, is_evaluation, log_finding
from node.learning.script.plan import calls
from node.learning.script.private_classes import LossFunction
from node.learning.script.process_group import federated_module, has_process_group
from node.learning.script.validator import Measurement
from node.learning.spec.privacy import SCRIPT_STEPS
from node.learning.spec.privacy_rules import SUMS_NOT_PRIVATE
from node.learning.training.round_terms import NoisyRound

if TYPE_CHECKING:
    from node.learning.training.private import RoundReport

MODEL_CHANGED: Final = Message.finding(
    "private-model-changed",
    "the script changed the model outside the function that lepton.private returned, which has no effect on the job. "
    "Remove its own optimizer steps.",
)
SETTINGS_CHANGED: Final = Message.finding(
    "private-optimizer-changed",
    "the script changes its optimizer's settings after lepton.private, which has no effect on the job. Remove the "
    "scheduler, and set `learning_rate_decay` in [privacy].",
)
_NO_NOISE: Final = Message.finding(
    "no-noise-outside-job",
    "outside a job, lepton.private clips gradients but adds no noise, so this model is not private. "
    "To train with noise, draft a job with `{lepton job new} --epsilon`, and check or simulate it.",
)
_ONCE: Final = "Call the function that lepton.private returned exactly once in each round of lepton.rounds."


def private(
    model: nn.Module,
    optimizer: Optimizer,
    dataset: Any,
    loss: LossFunction,
    *,
    class_weights: Sequence[float] | torch.Tensor | None = None,
) -> Callable[[], float]:
    """Return a function that trains `model` for one round with differential privacy.

    Call that function once in each round of `lepton.rounds`, in place of the loop over batches. It takes the job's
    noisy full-batch steps with copies of the model and optimizer, loads the result into `model`, and returns the
    training loss, which is not private. Outside a job, it adds no noise. See docs/private-scripts.md.

    Args:
        model: The model that `lepton.rounds` gets too. BatchNorm layers must be frozen.
        optimizer: A new optimizer of the model's parameters. Every round starts with its present state and settings.
        dataset: The training examples, with a length and indices. Each must depend on only one record.
        loss: `loss(model, batch)` returns the mean loss of a batch. It must use the model that it gets.
        class_weights: A weight for each class, such as `[1, 9]`. They are divided by the largest and applied after
            clipping, which would cancel weights in `loss`. They must be public, not computed from this member's data.
            Each example must be a pair `(inputs, label)`, or a dict with `labels` or `label`.

    Raises:
        ScriptError: An argument is invalid, or the script calls this function twice.
    """
    if not isinstance(model, nn.Module) or not isinstance(optimizer, Optimizer) or not callable(loss):
        raise ScriptError("lepton.private needs a torch.nn.Module, an optimizer, a data set and loss(model, batch).")
    is_indexed = hasattr(dataset, "__len__") and hasattr(dataset, "__getitem__")
    if not is_indexed or isinstance(dataset, IterableDataset | Mapping | str | tuple):
        raise ScriptError(
            f"lepton.private needs a data set with a length and indices, got {type(dataset).__name__}. For a "
            "DataLoader, pass its `dataset`. For tensors, pass TensorDataset(inputs, targets)."
        )
    if _waiting and in_job():
        raise ScriptError("The script calls lepton.private twice. Pass one module and one optimizer for everything.")
    loop = PrivateLoop(federated_module(model), optimizer, dataset, loss, class_weights)
    _waiting[:] = [loop]
    return loop.train


@dataclass(slots=True)
class _Round:
    """A round in progress."""

    base: dict[str, torch.Tensor]
    noisy: NoisyRound
    rate_factor: float
    is_trial: bool
    """Whether no other member would see a failure."""
    trained: dict[str, torch.Tensor] | None = None
    report: "RoundReport | None" = None
    was_changed: bool = False
    """Whether the script changed the model before it trained."""


class PrivateLoop:
    """Connects a `PrivateTrainer` with the script's rounds. Methods raise `LearnerError`."""

    def __init__(
        self, model: nn.Module, optimizer: Optimizer, dataset: Any, loss: LossFunction, class_weights: Any = None
    ) -> None:
        # Imported here, because it loads the code for tables, which every other script would wait for.
        from node.learning.script.private_training import PrivateTrainer

        self._model = model
        self._optimizer = optimizer
        self._trainer = PrivateTrainer(model, optimizer, dataset, loss, class_weights)
        self._settings = _settings_of(optimizer)
        self._trainable = _trainable_names(model)
        self._round: _Round | None = None
        self._has_warned_of_clipping = False

    @staticmethod
    def claim(model: nn.Module, examples: int, options: Mapping[str, object]) -> PrivateLoop | None:
        """The loop for a call of `lepton.rounds`, if the script is private. `options` must all be unused."""
        if not _waiting:
            return None
        loop = _waiting.pop()
        if model is not loop._model or _trainable_names(model) != loop._trainable:
            raise ScriptError("Give lepton.rounds the model of lepton.private, and freeze layers before either call.")
        if stale := loop._trainer.stale_tensors(model):
            raise ScriptError(
                f"The script changed {format_names(stale)} after lepton.private, which trains a copy. Load all weights "
                "before that call."
            )
        if examples != loop._trainer.count and not is_evaluation():
            raise ScriptError(
                f"`examples` is {examples}, but lepton.private has {loop._trainer.count}. They must agree."
            )
        if used := [name for name, value in options.items() if not _is_unused(value)]:
            raise ScriptError(
                f"A private script cannot use {used[0]}: only its noisy steps may affect the model. Remove it."
            )
        if calls.sums:
            raise ScriptError(f"The script calls lepton.sum({calls.sums[0].name!r}), but {SUMS_NOT_PRIVATE}.")
        if has_process_group():
            raise ScriptError("A private script runs in one process. Remove init_process_group or Accelerator().")
        if _has_scheduler(loop._optimizer):
            raise ScriptError(_as_error(SETTINGS_CHANGED))
        if not in_job():
            loop.check()
            print(f"lepton: {_NO_NOISE}", file=sys.stderr, flush=True)
        return loop

    def check(self) -> None:
        """See `PrivateTrainer.check`."""
        self._trainer.check()

    def begin(self, terms: Mapping[str, Any], base: bytes) -> None:
        """Start a job's round from the global state. `terms` are from `private_jobs.round_terms`."""
        noisy = NoisyRound(**terms["noisy"])
        self._round = _Round(safetensors.torch.load(base), noisy, terms["rate_factor"], terms["is_trial"])

    @contextmanager
    def round_alone(self) -> Iterator[None]:
        """A round outside a job, which starts from the model as it is."""
        base = {name: self._model.get_parameter(name).detach().clone() for name in self._trainable}
        noisy = NoisyRound(SCRIPT_STEPS, max_grad_norm=1.0, deviation=0.0, divisor=self._trainer.count)
        current = _Round(base, noisy, rate_factor=1.0, is_trial=True)
        self._round = current
        yield
        self.end()
        assert current.report is not None, "the round has trained"
        if is_warning(current.report.clipping) and not self._has_warned_of_clipping:
            self._has_warned_of_clipping = True
            print(f"lepton: {current.report.clipping}", file=sys.stderr, flush=True)

    def train(self) -> float:
        """Train for one round, and return the training loss."""
        current = self._round
        if current is None or current.trained is not None:
            raise ScriptError(_ONCE)
        current.was_changed = self._differs_from(current.base)
        current.trained, current.report = self._trainer.train(current.base, current.noisy, current.rate_factor)
        for name, value in current.trained.items():
            self._model.get_parameter(name).detach().copy_(value)
        failed = current.report.failed
        if current.is_trial and failed is not None and failed.count == failed.rows:
            raise ScriptError(str(failed))
        return current.report.loss

    def end(self) -> tuple[dict[str, Any], list[bytes]]:
        """End the round, and return the reply to `train`. Its tensors are the copy's, never the script's model's."""
        current, self._round = self._round, None
        if current is None or current.trained is None or current.report is None:
            raise ScriptError(_ONCE)
        warnings: list[str] = []
        if current.was_changed or self._differs_from(current.trained):
            warnings.append(MODEL_CHANGED)
        if _settings_of(self._optimizer) != self._settings:
            warnings.append(SETTINGS_CHANGED)
        # A mistake may depend on the rows, and other members would see the round fail.
        if warnings and current.is_trial:
            raise ScriptError(_as_error(warnings[0]))
        if current.report.failed is not None:
            warnings.append(str(current.report.failed))
        tensors = {name: value.to("cpu", torch.float32) for name, value in (current.base | current.trained).items()}
        state = safetensors.torch.save({name: value.contiguous() for name, value in tensors.items()})
        for warning in warnings:
            log_finding(warning)
        # This one is not printed, because an experiment tracker may record the script's output.
        warnings.append(current.report.clipping)
        reply = {"kind": "done", "loss": current.report.loss, "warnings": warnings, "batchnorm_progress": {}}
        return reply, [state, b"", b""]

    def _differs_from(self, tensors: Mapping[str, torch.Tensor]) -> bool:
        own = {name: self._model.get_parameter(name) for name in self._trainable}
        return not all(torch.equal(value, tensors[name].to(value)) for name, value in own.items())


_waiting: Final[list[PrivateLoop]] = []
"""The result of `private`, until `lepton.rounds` claims it."""


def never_failing[**Arguments](measure: Callable[Arguments, Measurement]) -> Callable[Arguments, Measurement]:
    """Log an error in validation instead of raising it. Others can choose a model that fails on one example."""

    def measure_safely(*arguments: Arguments.args, **options: Arguments.kwargs) -> Measurement:
        try:
            return measure(*arguments, **options)
        except Exception:
            traceback.print_exc()
            print("lepton: `evaluate` failed, so this model has no scores here", file=sys.stderr, flush=True)
            return Measurement({})

    return measure_safely


def _is_unused(option: object) -> bool:
    return option is False or (isinstance(option, tuple | list) and not option)


def _trainable_names(model: nn.Module) -> list[str]:
    return [name for name, value in model.named_parameters() if value.requires_grad]


def _settings_of(optimizer: Optimizer) -> str:
    return repr([{key: value for key, value in group.items() if key != "params"} for group in optimizer.param_groups])


def _has_scheduler(optimizer: Optimizer) -> bool:
    """A scheduler that waits for a plateau may change nothing in the few rounds of `job check`."""
    schedulers = (one for one in gc.get_objects() if issubclass(type(one), LRScheduler))
    return any(getattr(scheduler, "optimizer", None) is optimizer for scheduler in schedulers)


def _as_error(warning: str) -> str:
    text = without_label(warning)
    return text[0].upper() + text[1:]
