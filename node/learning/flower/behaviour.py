"""Judges a Flower strategy by running it on probe replies. Finds its aggregation rule and each round's configs."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from numbers import Integral
from pathlib import Path
from typing import Any, Final, NoReturn

import numpy as np

from node.learning.adapter.results import describe_failure
from node.learning.flower import strategy as flower
from node.learning.flower.app import Config, FlowerError
from node.learning.flower.isolation import run_isolated
from node.learning.flower.probe import PROBES, Arrays, Nodes, Observation, Probe, Rule, Stopped
from node.learning.flower.sources import written_keys
from node.learning.spec.server_optimizers import term_of
from node.ledger.contracts.training.aggregation import OptimizerTerm

ADVICE: Final = f"Lepton has no server, and reproduces only {', '.join(flower.SUPPORTED)}."
_ADAPTIVE: Final = {"FedAdam": "adam", "FedYogi": "yogi", "FedAdagrad": "adagrad"}
_VALUES_MAX: Final = 2_000_000
"""If the rounds of a probe have more values than this in total, it uses a corner of each array."""
_CORNER: Final = 3
_ARRAYS_MAX: Final = 1000
"""If they have more arrays than this in total, it uses only some of the arrays."""
_ARRAYS_MIN: Final = 8
_GUESSES_MAX: Final = 20
"""How many metrics a strategy may read whose names are not in the app's source."""


@dataclass(frozen=True, slots=True)
class Behaviour:
    """What a strategy does, whatever the replies are."""

    rule: Rule
    rounds: int
    train: list[Config]
    evaluate: list[Config]
    """Each has one config per round, or one for all rounds. `evaluate` is empty if the strategy never evaluates."""
    keys: Config
    differences: list[str]


@dataclass(frozen=True, slots=True)
class _Failure:
    description: str
    missing_key: str | None


def judge(run: flower.Run, arrays: Arrays, folder: Path) -> Behaviour:
    """Raises `FlowerError` if Lepton cannot reproduce the strategy."""
    if not isinstance(run.rounds, Integral) or run.rounds < 1:
        raise FlowerError(f"The ServerApp's number of rounds must be a positive integer, got {run.rounds!r}.")
    if run.rounds > 1 and not run.has_own_code:
        single = replace(run, rounds=1, arguments=run.arguments | {"num_rounds": 1})
        return replace(judge(single, arrays, folder), rounds=int(run.rounds))
    prober, overridden = _Prober(run, arrays, folder), overridden_methods(run)
    name = type(run.strategy).__name__
    observations = [_without_objection(name, prober.observe(probe)) for probe in PROBES]
    if overridden and prober.is_cropped:
        observations.append(_without_objection(name, prober.observe(replace(PROBES[0], rounds_max=1), whole=True)))
    first = observations[0]
    rules = [rule for rule in first.rules if all(rule in one.rules for one in observations)]
    if not rules:
        _reject(name, "chooses its aggregation rule by the replies")
    if not first.train:
        raise FlowerError(f"The strategy {name} sends no train messages, so it trains nothing.")
    differences = list(_compare_configs(name, observations[: len(PROBES)], prober))
    if overridden:
        differences.append(
            f"{name} aggregated made-up replies as {rules[0].name} does, for {len(first.train)} rounds. Its "
            f"{', '.join(overridden)} will not run in the job, so it logs and saves nothing."
        )
    if overridden and not run.is_legacy:
        flagged = prober.observe(replace(PROBES[0], rounds_max=1, has_false_flags=True))
        if flagged.objection:
            differences.append(f"{name} acts on flags in a reply's ConfigRecord. Lepton aggregates every reply.")
    if any(one.has_sampled for one in observations):
        differences.append(f"{name}'s own choice of nodes is ignored.")
    if 0 < len(first.evaluate) < len(first.train):
        differences.append(f"{name} evaluates in only some rounds. The others use the config of the next evaluation.")
    return Behaviour(rules[0], len(first.train), first.train, _every_round(first), first.keys, differences)


def overridden_methods(run: flower.Run) -> list[str]:
    """The methods of Flower's strategies that the app replaces."""
    names = set()
    for part in run.parts:
        base = _flower_base(part)
        added = [part, *(cls for cls in type(part).__mro__ if cls not in base.__mro__)]
        names |= {name for owner in added for name in vars(owner) if callable(getattr(base, name, None))}
    return sorted(name for name in names if name != "summary" and not name.startswith("__"))


def declared_rule(run: flower.Run) -> Rule:
    """The rule of the Flower strategy that this one extends or wraps. Raises `FlowerError` if Lepton lacks it."""
    rule = Rule("FedAvg")
    for part in run.parts:
        base, own_name = _flower_base(part), type(part).__name__
        if base in flower.TYPES:
            continue
        if (name := flower.NAMES.get(base)) is None:
            origin = "" if type(part) is base else f", which extends {base.__name__},"
            raise FlowerError(f"The strategy {own_name}{origin} is not supported. {ADVICE}")
        if getattr(part, "fraction_train", 1) == 0:
            raise FlowerError(f"{own_name} has fraction_train = 0, so it trains nothing.")
        try:
            optimizer = _optimizer_of(name, part)
        except (TypeError, ValueError) as error:
            raise FlowerError(f"Lepton cannot use the settings of {own_name}: {error}.") from error
        momentum = part.server_momentum if name == "FedAvgM" and optimizer is None else 0
        rule = Rule(name, momentum, part.beta if name == "FedTrimmedAvg" else 0, optimizer)
    return rule


def _optimizer_of(name: str, strategy: Any) -> OptimizerTerm | None:
    if name == "FedAvgM" and strategy.server_learning_rate != 1:
        rate, momentum = float(strategy.server_learning_rate), float(strategy.server_momentum)
        return term_of("sgd", {"server_learning_rate": rate, "momentum": momentum})
    if name not in _ADAPTIVE:
        return None
    keys = ("tau",) if name == "FedAdagrad" else ("beta_1", "beta_2", "tau")
    settings = {"server_learning_rate": float(strategy.eta), **{key: float(getattr(strategy, key)) for key in keys}}
    return term_of(_ADAPTIVE[name], settings | ({"bias_correction": True} if name == "FedAdam" else {}))


def _flower_base(strategy: Any) -> type:
    base = next((cls for cls in type(strategy).__mro__ if cls.__module__.startswith("flwr.")), None)
    if base is None:
        raise FlowerError(f"The strategy {type(strategy).__name__} must extend Flower's Strategy.")
    return base


def _without_objection(name: str, observation: Observation) -> Observation:
    """Reject at once, so that the failure of a later probe cannot hide the reason."""
    if observation.objection:
        _reject(name, observation.objection)
    return observation


def _reject(name: str, objection: str) -> NoReturn:
    raise FlowerError(f"The strategy {name} {objection}. {ADVICE}")


class _Prober:
    """Runs probes, each from the state in which the ServerApp started the strategy."""

    def __init__(self, run: flower.Run, arrays: Arrays, folder: Path) -> None:
        self._run, self._folder = run, folder
        self._rules = list(dict.fromkeys([declared_rule(run), Rule("FedAvg"), Rule("FedMedian")]))
        self._names = sorted({"loss", "accuracy", *written_keys(folder)})
        # Large updates would overflow half precision.
        self._arrays = {key: one.astype(np.float32) if one.dtype == np.float16 else one for key, one in arrays.items()}
        values = sum(value.size for value in arrays.values())
        self.is_cropped = run.rounds * values > _VALUES_MAX or run.rounds * len(arrays) > _ARRAYS_MAX

    def observe(self, probe: Probe, *, whole: bool = False) -> Observation:
        for _ in range(_GUESSES_MAX):
            is_cropped = self.is_cropped and not whole
            outcome = run_isolated(partial(self._play, probe, is_cropped))
            if isinstance(outcome, Observation) and not (is_cropped and outcome.objection and not outcome.train):
                return outcome
            if isinstance(outcome, _Failure) and outcome.missing_key not in (None, *self._names):
                self._names.append(str(outcome.missing_key))
            elif is_cropped:
                self.is_cropped = False  # the strategy needs the real shapes, such as to load them into its model
            else:
                break
        assert isinstance(outcome, _Failure)
        raise FlowerError(
            f"Lepton cannot tell what the strategy {type(self._run.strategy).__name__} does, because it failed on "
            f"made-up replies, whose metrics are all numbers: {outcome.description}. If that code only logs or saves "
            "results, remove it. It would not run in the job."
        )

    def _cropped(self) -> Arrays:
        keys = [key for key, value in self._arrays.items() if value.dtype.kind == "f" and value.size]
        count = min(len(keys), max(_ARRAYS_MIN, _ARRAYS_MAX // self._run.rounds))
        chosen = [keys[round(at)] for at in np.linspace(0, len(keys) - 1, count)]
        corners = [np.array(self._arrays[key][(slice(_CORNER),) * self._arrays[key].ndim]) for key in chosen]
        return dict(zip(map(str, range(count)) if self._run.is_legacy else chosen, corners, strict=True))

    def _play(self, probe: Probe, is_cropped: bool) -> Observation | _Failure:
        random.seed(0)
        arrays = self._cropped() if is_cropped else self._arrays
        nodes = Nodes(probe, arrays, self._run.rounds, self._rules, self._names)
        try:
            flower.play(self._run, arrays, nodes)
        except Stopped as stopped:
            nodes.observation.objection = str(stopped)
        except Exception as error:
            # The app's code can raise anything.
            key = error.args[0] if isinstance(error, KeyError) and error.args else None
            return _Failure(describe_failure(error, self._folder), key if isinstance(key, str) else None)
        return nodes.observation


def _compare_configs(name: str, observations: Sequence[Observation], prober: _Prober) -> Iterator[str]:
    """Reject a schedule that depends on the replies. A value that also varies without them is only reported."""
    first = observations[0]
    if any(len(one.train) != len(first.train) for one in observations):
        raise FlowerError(
            f"The strategy {name} stops or skips training depending on the replies, but no server sees them in "
            "Lepton. For early stopping, remove that code and set `patience` in the job file."
        )
    if any(one.evaluate.keys() != first.evaluate.keys() for one in observations):
        _reject(name, "decides by the replies when to evaluate")
    varying = [change for one in observations[1:] for change in _changes(first, one)]
    unstable = {key for _, key in _changes(first, prober.observe(PROBES[0]))} if varying else set()
    if dependent := [(number, key) for number, key in varying if key not in unstable]:
        number, key = min(dependent)
        raise FlowerError(
            f"The strategy {name} sets `{key}` in round {number} depending on the replies or the number of nodes. "
            "Lepton records each round's config when it drafts the job, so compute it from the round's number alone."
        )
    for key in sorted(unstable):
        yield f"The config's `{key}` differs from run to run. The job uses the values of one run."


def _changes(one: Observation, other: Observation) -> Iterator[tuple[int, str]]:
    """The rounds and keys in which the configs differ."""
    trained = enumerate(zip(one.train, other.train, strict=False), 1)
    evaluated = ((number, (config, other.evaluate.get(number, {}))) for number, config in one.evaluate.items())
    for number, (ours, theirs) in (*trained, *evaluated):
        yield from ((number, key) for key in ours | theirs if repr(ours.get(key)) != repr(theirs.get(key)))


def _every_round(observation: Observation) -> list[Config]:
    """The evaluate configs, with the gaps filled."""
    recorded, configs = observation.evaluate, []
    for number in range(1, len(observation.train) + 1 if recorded else 0):
        source = number if number in recorded else min((one for one in recorded if one > number), default=max(recorded))
        is_numbered = recorded[source].get("server-round") == source
        configs.append(recorded[source] | ({"server-round": number} if is_numbered else {}))
    return configs
