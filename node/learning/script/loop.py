"""`lepton.rounds`: the loop that replaces a script's loop over epochs."""

import math
import operator
import re
import sys
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import nullcontext
from numbers import Real
from typing import Any, Final, Self

import torch
from torch import nn

from node.learning.script.batching import begin_round, end_rounds
from node.learning.script.ending import BestModel, EndWith, checked_ending
from node.learning.script.environment import ScriptError, in_job, is_evaluation
from node.learning.script.isolation import evaluation_mode
from node.learning.script.kept import Keep, KeptState
from node.learning.script.private_loop import PrivateLoop
from node.learning.script.process_group import federated_module, has_process_group
from node.learning.script.session import LATEST_MODEL, Session
from node.learning.script.strays import Local, StrayParameters
from node.learning.script.tensors import Exclusion, ModelTensors
from node.learning.script.torchrun import is_first_rank
from node.ml.metrics import METRICS_MAX, format_metric
from node.ml.selection import METRIC_NAME

EXAMPLES_MAX: Final = 50_000_000


class Round(int):
    """A training round. As an integer, it is what `range` would give for that epoch: 0 in the first round."""

    number: int
    """The round's number, from 1. Rounds can be skipped or repeated, and after a restart the first can be any."""
    total: int
    """The number of the job's last round."""
    loss: Any = None
    """Set this to the round's training loss, to show it in this member's status."""

    def __new__(cls, number: int, total: int, start: int = 0) -> Self:
        self = super().__new__(cls, number - 1 + start)
        self.number, self.total = number, total
        return self

    def __reduce__(self) -> tuple[type[int], tuple[int]]:
        # A checkpoint that holds the epoch must open without Lepton.
        return int, (int(self),)


def rounds(
    model: nn.Module,
    *,
    examples: int,
    evaluate: Callable[[], Mapping[str, Any]] | None = None,
    validation_examples: int = 0,
    default: int = 1,
    exclude: Exclusion | Sequence[Exclusion] = (),
    local: Local = (),
    keep: Keep = (),
    start: int = 0,
    end_with: EndWith = "last",
) -> Generator[Round, None, None]:
    """Yield once for each of the job's rounds, in which the script trains `model` on this member's data.

    Before each round, this loads the global state into `model` in place and evaluates it. Afterwards it takes the
    update. After the last round, it loads and evaluates the final model, and the script continues.

    Args:
        model: The model. Its trainable parameters and floating-point buffers are averaged. It may be wrapped in
            `DistributedDataParallel`.
        examples: The number of this member's training examples, which determines its weight in the average.
        evaluate: Returns a dict of validation metrics. Modes and random state are restored afterwards.
        validation_examples: The number of examples that `evaluate` uses. It weights this member's scores.
        default: The number of rounds outside Lepton, and in a drafted job.
        exclude: The model's tensors that stay at this member: patterns for their names such as `"head.*"`, types of
            module such as `nn.BatchNorm2d`, or modules.
        local: The modules and tensors outside `model` that the script trains on purpose, such as a personal model.
            They are neither averaged nor kept across restarts. True allows any.
        keep: Objects with a `state_dict`, such as `[optimizer, scheduler, engine.accountant]`. They are saved at this
            member before each update leaves, and restored after a restart.
        start: The first round's value as an integer. Use 1 in place of `range(1, epochs + 1)`.
        end_with: The model that stays loaded after the loop: the `"last"` round's, or the `"best"`, which is the job's
            result. See docs/model-selection.md#keep-the-best-model-loaded.

    Raises:
        ScriptError: An argument is invalid, training changed the model's set of tensors, or in a job, an optimizer
            trained parameters that are neither in `model` nor in `local`.
    """
    if evaluate is not None and not callable(evaluate):
        raise ScriptError("`evaluate` must be a function without arguments, such as lambda: validate(model, loader).")
    counts = {
        "end_with": checked_ending(end_with),
        "examples": _count("examples", examples, 0 if is_evaluation() else 1),
        "validation_examples": _count("validation_examples", validation_examples, 0),
        "default": _count("default", default, 1),
    }
    model = federated_module(model)
    tensors = ModelTensors(model, [exclude] if isinstance(exclude, str | type | nn.Module) else exclude)
    unused = {"`exclude`": exclude, "`local`": local, "`keep`": keep, 'end_with="best"': end_with == "best"}
    private = PrivateLoop.claim(model, examples, unused)
    kept = KeptState(keep)
    strays = StrayParameters(model, local, kept.modules)
    if (copy := strays.copy_in(evaluate)) is not None:
        print(
            f"lepton: warning: `evaluate` uses `{copy}`, a copy of the model that is not averaged. Its scores would "
            "not be the global model's. Evaluate the model itself, or declare the copy with local=[...].",
            file=sys.stderr,
            flush=True,
        )
    # Otherwise `torch.load` would reject a checkpoint that holds a `Round`.
    torch.serialization.add_safe_globals([int])

    def measure(secret_seeds: bool = False, model_round: int | None = None, title: str = "") -> dict[str, float]:
        if evaluate is None:
            return {}
        with evaluation_mode(model, secret_seeds=secret_seeds):
            result = evaluate()
        if not is_first_rank():
            # Only rank 0's metrics count, so the others may return nothing.
            return _metrics(result) if result else {}
        metrics = _metrics(result)
        shown = ", ".join(f"{name} {format_metric(value)}" for name, value in metrics.items())
        title = title if model_round is None else f"round {model_round}'s model"
        which = f" of {title}" if title else ""
        print(f"lepton: validation{which}: {shown}", file=sys.stderr, flush=True)
        return metrics

    if not in_job():
        best = BestModel(tensors, end_with)
        for number in range(1, default + 1):
            best.consider(number - 1, measure(model_round=number - 1))
            begin_round(number, is_first=number == 1)
            with nullcontext() if private is None else private.round_alone():
                yield Round(number, default, start)
        best.consider(default, measure(title=LATEST_MODEL if end_with == "best" else ""))
        best.restore()
        end_rounds()
        return
    session = Session(tensors, measure, strays, kept, private)
    facts = {
        **counts,
        "evaluates": evaluate is not None,
        "keeps_modules": bool(kept.modules),
        "has_process_group": has_process_group(),
        "is_private": private is not None,
    }
    for index, (number, total) in enumerate(session.rounds(facts)):
        begin_round(number, is_first=index == 0)
        current = Round(number, total, start)
        yield current
        session.loss = None if current.loss is None else _number("The round's `loss`", current.loss)
    end_rounds()


def _count(name: str, value: Any, least: int) -> int:
    try:
        count = operator.index(value)
    except TypeError:
        raise ScriptError(f"`{name}` must be an integer, got {type(value).__name__}.") from None
    if not least <= count <= EXAMPLES_MAX:
        raise ScriptError(f"`{name}` must be from {least} to {EXAMPLES_MAX:,}, got {count}.")
    return count


def _metrics(result: Any) -> dict[str, float]:
    if not isinstance(result, Mapping) or not 0 < len(result) < METRICS_MAX - 1:
        raise ScriptError(f'`evaluate` must return a dict of numbers, such as {{"loss": 0.3}}, got {result!r:.80}.')
    if invalid := [name for name in result if not isinstance(name, str) or not re.fullmatch(METRIC_NAME, name)]:
        raise ScriptError(
            f"`evaluate` returned the metric name {invalid[0]!r:.80}. Use up to 64 ASCII letters, digits, spaces and "
            "_.@/%+()-"
        )
    return {name: _number(f"The metric `{name}`", value) for name, value in result.items()}


def _number(subject: str, value: Any) -> float:
    if hasattr(value, "shape") and math.prod(value.shape) == 1:
        value = value.item()
    if not isinstance(value, Real):
        raise ScriptError(f"{subject} must be one number, got {type(value).__name__}.")
    return float(value)
