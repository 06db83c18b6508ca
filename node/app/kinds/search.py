"""Search for the settings with which a training job learns best. Each item is a trial: settings that Optuna proposes.

    program = "search"
    files = ["job.toml", "rows.csv"]

    [config]
    trials = 200                        # default: 50
    rounds = 5                          # of each trial; default: the job's

    [config.search]                     # fields of the recipe; default: the learning rate
    "training.learning_rate" = { least = 0.001, most = 0.3, log = true }
    "model.hidden" = [[16], [64, 32]]   # one of these

With `data` in place of the table, every member tries all settings on its own rows.

Trials run side by side, so all are proposed before the first one ends. To go on from what a search has shown, run it
again with its `result.json` among the files: Optuna then proposes settings near the best.
"""

import json
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import optuna
from optuna.distributions import BaseDistribution, CategoricalDistribution, FloatDistribution, IntDistribution

from node.app.kinds.inputs import RESULTS, InputError, figures, job_in, table_in
from node.edge.learning.folds import judge_fold

DEFAULT = {"training.learning_rate": {"least": 0.001, "most": 0.3, "log": True}}
FOLDS = 4
TRIALS = 50


def split(config: dict[str, Any]) -> list[dict[str, Any]]:
    """The trials: values by field."""
    return _proposed(json.dumps(config, sort_keys=True), config.get("trials", TRIALS))


@cache
def _proposed(text: str, count: int) -> list[dict[str, Any]]:
    """So many trials; the first ones are the same however many there are."""
    config = json.loads(text)
    ranges = config.get("search", DEFAULT)
    space = {field: _distribution(field, described) for field, described in ranges.items()}
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    study = optuna.create_study(direction="maximize", sampler=optuna.samplers.TPESampler(seed=0, constant_liar=True))
    for known in _earlier(config):
        # A trial outside of today's ranges says nothing of them.
        with suppress(ValueError):
            parameters = {field: _place(ranges[field], value) for field, value in known["settings"].items()}
            study.add_trial(optuna.create_trial(params=parameters, distributions=space, value=known["score"]))
    trials = [study.ask(space) for _ in range(count)]
    return [{field: _value(ranges[field], chosen) for field, chosen in trial.params.items()} for trial in trials]


def _earlier(config: dict[str, Any]) -> list[dict[str, Any]]:
    file = config["files"].get(RESULTS)
    found: list[dict[str, Any]] = [] if file is None else json.loads(Path(file).read_bytes())["value"]["trials"]
    return found


def _value(described: Any, chosen: Any) -> Any:
    return described[chosen] if isinstance(described, list) else chosen


def _place(described: Any, value: Any) -> Any:
    return described.index(value) if isinstance(described, list) else value


def run(item: Any, data: str | None, config: dict[str, Any]) -> list[dict[str, Any]]:
    """One trial, given by its settings or its number; on a data set all of them."""
    if data is not None:
        return [_tried(settings, data, config) for settings in split(config)]
    if isinstance(item, int):
        # Rounded up, so that few lists are made.
        item = _proposed(json.dumps(config, sort_keys=True), 1 << item.bit_length())[item]
    return [_tried(item, None, config)]


def _tried(settings: dict[str, Any], data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """Train with these settings on three quarters of the rows, and judge by the rest."""
    recipe, rounds = job_in(config)
    for field, value in settings.items():
        *parents, last = field.split(".")
        part = recipe
        for name in parents:
            part = part[name]
        part[last] = value
    found = judge_fold(json.dumps(recipe).encode(), table_in(data, config), rounds, 0, FOLDS)
    return {"settings": settings, **figures(found, data)}


def combine(results: list[list[dict[str, Any]]], config: dict[str, Any]) -> dict[str, Any]:
    """All trials, the best first; of those that several members made, the mean counts."""
    scores: dict[str, list[float]] = {}
    for trial in [trial for trials in results for trial in trials]:
        if trial["score"] is not None:
            scores.setdefault(json.dumps(trial["settings"]), []).append(trial["score"])
    trials = [{"score": sum(found) / len(found), "settings": json.loads(text)} for text, found in scores.items()]
    return {"trials": sorted(trials, key=lambda trial: -trial["score"])}


def _distribution(field: str, described: Any) -> BaseDistribution:
    if isinstance(described, list):
        return CategoricalDistribution(range(len(described)))
    try:
        least, most, log = described["least"], described["most"], described.get("log", False)
        if isinstance(least, int) and isinstance(most, int):
            return IntDistribution(least, most, log)
        return FloatDistribution(least, most, log)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise InputError(f"search: {field} is a list of values, or {{ least = 1, most = 9, log = false }}.") from error
