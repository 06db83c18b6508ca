"""Made-up replies for a Flower strategy, and the comparison of what it does with the rules that Lepton has.

Probes are tests, not a proof. They differ in what strategies commonly branch on: the size of the updates, the numbers
of nodes and examples, and the level and trend of the metrics.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.learning.flower.app import Config
from node.learning.spec.server_optimizers import optimizer_of
from node.ledger.contracts.training.aggregation import OptimizerTerm

Arrays = dict[str, NDArray[Any]]

_TOLERANCE: Final = 1e-5
"""Relative to an array's largest value. Flower sums in float32."""
_ROUNDING: Final = 2e-6
"""The same for the error that an adaptive optimizer amplifies where changes are small."""
_ADAPTIVE_TOLERANCE: Final = 0.02
"""Relative to the step. A rounding error can flip the sign in Yogi's update of its second moment."""
_ROUNDS_FACTOR_MAX: Final = 10
"""A strategy that runs this many times the requested rounds is considered endless."""


@dataclass(frozen=True, slots=True)
class Rule:
    """An aggregation rule that Lepton has, under the name of Flower's strategy."""

    name: str
    momentum: float = 0
    beta: float = 0
    optimizer: OptimizerTerm | None = None
    """`Nodes` applies it to the result of `apply`."""

    def apply(self, replies: NDArray[Any], examples: Sequence[int], last_step: NDArray[Any]) -> NDArray[Any]:
        """The next value of an array. The first axis of `replies` is the node."""
        if self.name == "FedMedian":
            return np.asarray(np.median(replies, axis=0))
        if self.name == "FedTrimmedAvg":
            trimmed = int(self.beta * len(replies))
            return np.asarray(np.sort(replies, axis=0)[trimmed : len(replies) - trimmed].mean(axis=0))
        return np.asarray(np.average(replies, axis=0, weights=examples) + self.momentum * last_step)


@dataclass(frozen=True, slots=True)
class Probe:
    """How the nodes of one made-up run reply."""

    description: str
    examples: tuple[int, ...]
    """One count per node."""
    steps: tuple[float, ...]
    """The standard deviation of each node's update."""
    metrics: tuple[float, float]
    """The level of all metrics in the first and in the last round."""
    rounds_max: int | None = None
    has_false_flags: bool = False
    """Whether the ConfigRecord in the first node's replies holds False rather than True."""


PROBES: Final = (
    Probe("small updates and falling metrics", (50, 300, 120, 80), (1e-3,) * 4, (1, 1e-4)),
    Probe("large updates and rising metrics", (5, 100_000, 700, 40, 9000), (1e4, 30, 1, 1, 300), (1e-3, 1e3)),
    Probe("eleven nodes and constant metrics", tuple(range(100, 1200, 100)), (0.1,) * 10 + (3,), (100, 100)),
)


@dataclass(slots=True)
class Observation:
    """What a strategy did during one probe."""

    rules: list[Rule]
    """The rules that it has agreed with so far."""
    train: list[Config] = field(default_factory=list)
    evaluate: dict[int, Config] = field(default_factory=dict)
    """By round. Rounds without evaluation are missing."""
    keys: Config = field(default_factory=dict)
    """The names of the records in its messages, as fields of `Settings`."""
    has_sampled: bool = False
    objection: str = ""
    """Why Lepton cannot reproduce it, as the rest of a sentence about the strategy."""


class Stopped(BaseException):
    """Ends a probe, past the strategy's own `except Exception`. Its argument is the objection, if there is one."""


class Nodes:
    """The nodes of one probe. They check each model that the strategy sends them."""

    def __init__(self, probe: Probe, arrays: Arrays, rounds: int, rules: Sequence[Rule], names: Sequence[str]) -> None:
        self.probe, self.observation = probe, Observation(list(rules))
        self._rounds, self._generator = rounds, np.random.default_rng(0)
        self._factors = {name: self._generator.uniform(0.3, 1) for name in names}
        self._model = self._previous = arrays
        # Flower averages integer arrays into floats. Lepton does not average them.
        self._integers = {key: value for key, value in arrays.items() if value.dtype.kind != "f"}
        self._expected = dict.fromkeys(rules, arrays)
        self._scales = {key: _largest(value) for key, value in arrays.items()}
        self._states: Arrays = {}
        self._slack: dict[tuple[Rule, str], NDArray[Any] | float] = {}
        """What the values of an array may differ by, in addition to `_TOLERANCE`."""
        self.is_checked = False
        """Whether the result of the last round has been seen."""

    def metrics(self, node: int) -> dict[str, float]:
        """A node's metrics in the current round."""
        first, last = self.probe.metrics
        progress = min(1, max(0, len(self.observation.train) - 1) / max(1, self._rounds - 1))
        level = first * (last / first) ** progress * (1 - node % 4 / 5)
        return {name: level * factor for name, factor in self._factors.items()}

    def train(self, nodes: Sequence[int], models: Sequence[Arrays], configs: Sequence[Config]) -> list[Arrays]:
        """The replies of these nodes to one round's train messages. Raises `Stopped`."""
        config = self._receive(nodes, models, configs)
        if len(self.observation.train) == self.probe.rounds_max:
            raise Stopped
        if len(self.observation.train) == _ROUNDS_FACTOR_MAX * self._rounds:
            raise Stopped(f"keeps training after its {self._rounds} rounds")
        self.observation.train.append(config)
        self._previous, self._model = self._model, models[0]
        replies = [{key: self._updated(key, node) for key in self._model} for node in nodes]
        examples = [self.probe.examples[node] for node in nodes]
        self._expected, self.is_checked = {rule: {} for rule in self.observation.rules}, False
        for key, value in self._model.items():
            stacked = np.stack([reply[key] for reply in replies], dtype=np.float64)
            self._scales[key] = max(_largest(stacked), _largest(value), _largest(self._previous[key]))
            for rule, expected in self._expected.items():
                expected[key] = rule.apply(stacked, examples, value.astype(np.float64) - self._previous[key])
                if rule.optimizer is not None and key not in self._integers:
                    step, self._slack[rule, key] = self._step(rule.optimizer, key, expected[key] - value)
                    expected[key] = value + step
        return replies

    def _step(self, term: OptimizerTerm, key: str, change: NDArray[Any]) -> tuple[NDArray[Any], NDArray[Any] | float]:
        """The server optimizer's step, and how far Flower's float32 arithmetic may be from it."""
        optimizer, shape = optimizer_of(term), np.shape(change)
        state = self._states.setdefault(key, np.zeros((optimizer.slots, np.size(change))))
        step = optimizer.step(np.ravel(change), state, len(self.observation.train))
        error = optimizer.server_learning_rate * _ROUNDING * self._scales[key]
        if (tau := term.values.get("tau")) is None:
            return step.reshape(shape), error
        slack = _ADAPTIVE_TOLERANCE * np.abs(step) + error / (np.sqrt(state[-1]) + tau)
        return step.reshape(shape), slack.reshape(shape)

    def evaluate(self, nodes: Sequence[int], models: Sequence[Arrays], configs: Sequence[Config]) -> None:
        """Record one round's evaluate messages. Raises `Stopped`."""
        config = self._receive(nodes, models, configs)
        if rounds := len(self.observation.train):
            self.observation.evaluate[rounds] = config

    def check(self, model: Arrays) -> None:
        """Keep the rules that give this model. Raises `Stopped` if none does."""
        rules = self.observation.rules
        matching = [rule for rule in rules if self._matches(model, rule)]
        if not matching:
            if not self.observation.train:
                raise Stopped("changes the initial arrays before it sends them")
            raise Stopped(
                f"does not aggregate as {rules[0].name} does: its model differs after round "
                f"{len(self.observation.train)} of a test with {self.probe.description}"
            )
        self.observation.rules, self.is_checked = matching, True

    def _receive(self, nodes: Sequence[int], models: Sequence[Arrays], configs: Sequence[Config]) -> Config:
        if any(config != configs[0] for config in configs):
            raise Stopped("sends each node its own config, but all members get the same one")
        for model in models:
            self.check(model)
        self.observation.has_sampled |= len(nodes) < len(self.probe.examples)
        return configs[0]

    def _updated(self, key: str, node: int) -> NDArray[Any]:
        value = self._model[key]
        if key in self._integers:
            return self._integers[key]
        return np.asarray(value + self.probe.steps[node] * self._generator.standard_normal(value.shape, np.float32))

    def _matches(self, model: Arrays, rule: Rule) -> bool:
        expected = self._expected[rule]
        return model.keys() == expected.keys() and all(
            value.shape == expected[key].shape
            and (
                key in self._integers
                or np.all(
                    np.abs(value.astype(np.float64) - expected[key])
                    <= _TOLERANCE * self._scales[key] + self._slack.get((rule, key), 0)
                )
            )
            for key, value in model.items()
        )


def _largest(values: NDArray[Any]) -> float:
    return float(np.abs(values).max(initial=0))
