"""Calls a script's `evaluate`, and validates its result."""

import math
import re
import sys
import traceback
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

from torch import nn

from node.base.ml.metrics import METRICS_MAX, format_metric
from node.base.ml.selection import METRIC_NAME
from node.learning.script.environment import ScriptError, in_job
from node.learning.script.isolation import evaluation_mode
from node.learning.script.torchrun import is_first_rank
from node.learning.training.forward_hooks import OutputWatcher
from node.learning.training.scores import Score, quotients, score_of

Evaluate = Callable[[], Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Measurement:
    """The result of one call."""

    scores: dict[str, Score]
    """Empty if the member cannot score the model."""
    has_finite_outputs: bool = True


@dataclass(frozen=True, slots=True)
class Validator:
    """Scores the model that is loaded."""

    model: nn.Module
    evaluate: Evaluate | None
    has_no_examples: bool
    """Whether the script has said that its validation set is empty."""

    def measure(self, secret_seeds: bool = False, model_round: int | None = None, title: str = "") -> Measurement:
        """Evaluate the model, and log its scores under its round or else the title. Raises `ScriptError`."""
        if self.evaluate is None:
            return Measurement({})
        title = title if model_round is None else f"round {model_round}'s model"
        heading = f"validation of {title}" if title else "validation"
        watcher = OutputWatcher()
        with evaluation_mode(self.model, secret_seeds=secret_seeds), watcher.watching() if in_job() else nullcontext():
            try:
                result = self.evaluate()
            except Exception as error:
                # Without examples, code can raise anything, such as for an empty list in `torch.cat`.
                if not self.has_no_examples and not isinstance(error, ZeroDivisionError):
                    raise
                place = traceback.extract_tb(error.__traceback__)[-1]
                _log(f"{heading}: undefined, because of {error!r} in {place.name}, line {place.lineno}")
                return Measurement({}, watcher.has_finite_outputs)
        # Only rank 0's metrics count, so the others may return nothing.
        if (self.has_no_examples or not is_first_rank()) and not result:
            return Measurement({})
        scores = _scores(result)
        if is_first_rank():
            shown = ", ".join(f"{name} {format_metric(value)}" for name, value in quotients(scores).items())
            _log(f"{heading}: {shown}")
        if self.has_no_examples and in_job():
            # A job would count them as one example, even a smoothed Dice of 1. A draft still needs their names.
            return Measurement(dict.fromkeys(scores, math.nan))
        return Measurement(scores, watcher.has_finite_outputs)


def _scores(result: Any) -> dict[str, Score]:
    if not isinstance(result, Mapping) or not 0 < len(result) < METRICS_MAX - 1:
        raise ScriptError(f'`evaluate` must return a dict of numbers, such as {{"loss": 0.3}}, got {result!r:.80}.')
    if invalid := [name for name in result if not isinstance(name, str) or not re.fullmatch(METRIC_NAME, name)]:
        raise ScriptError(
            f"`evaluate` returned the metric name {invalid[0]!r:.80}. Use up to 64 ASCII letters, digits, spaces and "
            "_.@/%+()-"
        )
    return {name: score_of(name, value, ScriptError) for name, value in result.items()}


def _log(line: str) -> None:
    print(f"lepton: {line}", file=sys.stderr, flush=True)
