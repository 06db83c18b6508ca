"""`rounds(end_with="best")` outside a job, where no other member helps to select the model."""

import math
import sys
from collections.abc import Mapping
from typing import Any, Literal

from node.base.ml.selection import LOSS, Selection, evident_selection
from node.learning.adapter.results import numbers_in
from node.learning.script.environment import ScriptError
from node.learning.script.tensors import ModelTensors
from node.learning.training.scores import Score, quotients

EndWith = Literal["last", "best"]


def checked_ending(end_with: Any) -> EndWith:
    """Raises `ScriptError` for any other value."""
    if end_with == "best":
        return "best"
    if end_with == "last":
        return "last"
    raise ScriptError(f'`end_with` must be "last" or "best", got {end_with!r:.80}.')


class BestModel:
    """Keeps a copy of the best model so far, by the metric that a drafted job would use."""

    def __init__(self, tensors: ModelTensors, end_with: EndWith) -> None:
        """With "last", it does nothing."""
        self._is_wanted = end_with == "best"
        self._tensors = tensors
        self._selection: Selection | None = None
        self._score = -math.inf
        self._round = 0
        self._state: tuple[bytes, bytes] | None = None

    def consider(self, number: int, scores: Mapping[str, Score]) -> None:
        """Copy the model if these are the best scores so far."""
        if not self._is_wanted:
            return
        metrics = numbers_in(quotients(scores))
        if self._selection is None:
            self._selection = Selection(LOSS, maximize=False) if LOSS in metrics else evident_selection(metrics)
        if self._selection is None or not math.isfinite(value := metrics.get(self._selection.name, math.nan)):
            return
        score = value if self._selection.maximize else -value
        if score > self._score:
            self._score, self._round = score, number
            self._state = (bytes(self._tensors.averaged()), self._tensors.local())

    def restore(self) -> None:
        """Load that copy."""
        if not self._is_wanted:
            return
        if self._selection is None or self._state is None:
            _log("warning: no metric of `evaluate` shows which model is best, so the script continues with the last")
            return
        self._tensors.load(*self._state)
        extreme = "highest" if self._selection.maximize else "lowest"
        _log(f"the script continues with round {self._round}'s model, which has the {extreme} {self._selection.name}")


def _log(line: str) -> None:
    print(f"lepton: {line}", file=sys.stderr, flush=True)
