"""Hyperparameter search for a training job. Each item is a trial with different settings.

    program = "search"
    files = ["job.toml"]
    data = ["cleveland/patients", "budapest/patients"]
    purpose = "heart research"

    [config]
    trials = 200                        # default: 50
    rounds = 5                          # of each trial; default: the job's

    [config.search]                     # fields of the recipe; default: the learning rate
    "training.learning_rate" = { least = 0.001, most = 0.3, log = true }
    "model.hidden" = [[16], [64, 32]]   # one of these

Every data owner tries all settings on its own rows, after approving this program. With a table in `files` in place of
`data`, the trials are spread over the lenders, and each of them receives a copy of the table.

Trials run in parallel, so all are proposed before the first one ends. To continue a search, run it again with its
`result.json` among the files: the new trials are mostly near the best ones, and repeat none. A search has fewer trials
than requested if no other settings are left.
"""

import json
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any

from node.app.tasks.builtin.inputs import RESULTS, InputError, job_in, metrics, require_no_program, table_in
from node.app.tasks.builtin.trials import key_of, propose
from node.learning.evaluation.cross_validation import evaluate_fold

DEFAULT = {"training.learning_rate": {"least": 0.001, "most": 0.3, "log": True}}
FOLDS = 4
TRIALS = 50


def split(config: dict[str, Any]) -> list[dict[str, Any]]:
    """The settings of each trial."""
    count = config.get("trials", TRIALS)
    if not isinstance(count, int) or count < 1:
        raise InputError(f"search: trials must be a positive integer, not {count!r}.")
    return _trials(config, count)


def _trials(config: dict[str, Any], count: int) -> list[dict[str, Any]]:
    """Up to `count` trials; the first ones are the same however many there are."""
    trials = _proposed(json.dumps([config.get("search", DEFAULT), _earlier(config)]), count)
    if not trials:
        raise InputError(f"search: {RESULTS} already has all possible settings: widen the ranges in [config.search].")
    return trials


@cache
def _proposed(ranges_and_earlier: str, count: int) -> list[dict[str, Any]]:
    return list(islice(propose(*json.loads(ranges_and_earlier)), count))


def _earlier(config: dict[str, Any]) -> list[dict[str, Any]]:
    """The trials of the search that this one continues, and of those that it continued."""
    if RESULTS not in config["files"]:
        return []
    try:
        value = json.loads(Path(config["files"][RESULTS]).read_bytes())["value"]
        trials = [*value["trials"], *value.get("unscored", []), *value.get("earlier", [])]
        return [{"score": trial["score"], "settings": dict(trial["settings"])} for trial in trials]
    except (KeyError, TypeError, ValueError) as error:
        raise InputError(
            f"search: {RESULTS} is not the result of a finished search: remove it from `files`."
        ) from error


def run(item: Any, data: str | None, config: dict[str, Any]) -> list[dict[str, Any]]:
    """Run one trial, given by its settings or its number. On a dataset, run all trials."""
    if data is not None:
        return [_run_trial(settings, data, config) for settings in split(config)]
    if isinstance(item, int):
        # Rounded up, so that few lists are made.
        trials = _trials(config, 1 << item.bit_length())
        if item >= len(trials):
            raise InputError(f"search: only {len(trials)} different settings are left: remove `split`, or lower it.")
        item = trials[item]
    return [_run_trial(item, None, config)]


def _run_trial(settings: dict[str, Any], data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """Train with these settings on three quarters of the rows, and evaluate on the rest."""
    recipe, rounds = job_in(config)
    for field, value in settings.items():
        *parents, last = field.split(".")
        part = recipe
        for name in parents:
            part = part[name]
        part[last] = value
    require_no_program(recipe)
    evaluation = evaluate_fold(json.dumps(recipe).encode(), table_in(data, config), rounds, 0, FOLDS)
    return {"settings": settings, **metrics(evaluation, recipe, data)}


def combine(results: list[list[dict[str, Any]]], config: dict[str, Any]) -> dict[str, Any]:
    """Rank the trials by their mean score over the members. The other lists are for a follow-up search."""
    scores: dict[str, list[float]] = {}
    for trial in [trial for trials in results for trial in trials]:
        scores.setdefault(key_of(trial["settings"]), []).extend([] if trial["score"] is None else [trial["score"]])
    trials = [
        {"score": sum(values) / len(values), "settings": json.loads(key)} for key, values in scores.items() if values
    ]
    others = {
        "unscored": [{"score": None, "settings": json.loads(key)} for key, values in scores.items() if not values],
        "earlier": _earlier(config),
    }
    return {
        "trials": sorted(trials, key=lambda trial: -trial["score"]),
        **{name: listed for name, listed in others.items() if listed},
    }
