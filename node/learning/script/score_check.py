"""Tests that a new process of a script, which has only the model file, repeats the score of the one that trained."""

import json
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from node.base.messages import Message
from node.base.ml.selection import LOSS
from node.learning.adapter.results import with_loss
from node.learning.program.loader import format_names
from node.learning.script.process import metrics_in

REPETITIONS: Final = 4
"""How often a score that differs is computed, to see whether `evaluate` is random."""
_NOISE_RANGES: Final = 3
_TOLERANCE: Final = 1e-3
"""Relative. GPU kernels may sum in another order on each call."""


@dataclass(frozen=True, slots=True)
class Scored:
    """What one process has reported about the model."""

    metrics: dict[str, float]
    unsaved: dict[str, str]
    """See `unsaved_state`."""

    @staticmethod
    def of(reply: Mapping[str, Any], parts: Sequence[bytes]) -> Scored:
        """Read the reply to a request with `describes_state`."""
        return Scored(with_loss(metrics_in(reply)), json.loads(parts[0]))


def score_warnings(trained: Scored, metric: str | None, evaluate: Callable[[], Scored]) -> list[str]:
    """`evaluate` has a new process score the model. `metric` is the one that selects the job's model.

    Raises `ScriptError`.
    """
    names = [name for name in (metric, LOSS) if name in trained.metrics] or list(trained.metrics)
    runs = [evaluate()]
    if all(_is_same(trained.metrics[name], runs[0].metrics.get(name, math.nan)) for name in names):
        return []
    runs += [evaluate() for _ in range(REPETITIONS - 1)]
    lacking = [name for name, value in trained.unsaved.items() if runs[0].unsaved.get(name) != value]
    for name in names:
        values = [run.metrics.get(name, math.nan) for run in runs]
        if _differs(trained.metrics[name], values, has_cause=bool(lacking)):
            return [_warning(name, trained.metrics[name], values[0], lacking)]
    return []


def failure_warning(error: Exception) -> str:
    """The warning if the new process fails."""
    template = "a new process cannot score the model, as it must after a restart or in an evaluation. {error}"
    return Message.finding("new-process-failed", template, error=error)


def _is_same(one: float, other: float) -> bool:
    return math.isclose(one, other, rel_tol=_TOLERANCE, abs_tol=1e-9) or (math.isnan(one) and math.isnan(other))


def _differs(expected: float, values: Sequence[float], *, has_cause: bool) -> bool:
    if any(_is_same(expected, value) for value in values):
        return False
    if all(_is_same(values[0], value) for value in values):
        return True
    # A few random scores can be far from another one by chance, so that alone is no evidence.
    return has_cause and abs(expected - sum(values) / len(values)) > _NOISE_RANGES * (max(values) - min(values))


def _warning(metric: str, trained: float, new: float, lacking: Sequence[str]) -> str:
    return Message.finding(
        "score-not-repeated",
        "the trained script scores {metric} {trained:.4g}, but a new process with only the model file scores "
        "{new:.4g}. The file lacks {state}. Make `evaluate` score the model itself, and keep what training changes in "
        "its parameters or persistent floating-point buffers. Add a moving average or a personal model to the model as "
        "a submodule, and list a personal one in `exclude`.",
        metric=metric,
        trained=trained,
        new=new,
        state=format_names(lacking) if lacking else "some state that `evaluate` reads",
    )
