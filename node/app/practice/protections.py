"""Applies the protection options of `lepton spawn` to a scenario's job."""

import json
from dataclasses import dataclass, replace
from typing import Any

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import read_proposal
from node.app.practice.plan import SCENARIOS, Scenario, job_of
from node.learning.spec.families import Feature
from node.ledger.protocol import LATEST

PRIVATE_SETTINGS = "private.json"
"""The changes that a built-in scenario needs for differential privacy.

It may have `rounds`, `privacy` (such as `max_grad_norm`), `aggregation`, `ranges` (by column name) and `recipe`, whose
fields replace those of the scenario's recipe.
"""


@dataclass(frozen=True, slots=True)
class Protections:
    """Options that override the job file. None keeps its setting."""

    secure: bool | None = None
    rule: str | None = None
    epsilon: float | None = None


def protect(scenario: Scenario, options: Protections) -> Scenario:
    """Return the scenario with these options."""
    is_builtin = scenario.folder.parent == SCENARIOS
    # The private settings would silently replace a model that cannot be private with another one.
    if is_builtin and options.epsilon is not None and scenario.spec.family.supports(Feature.PRIVACY):
        scenario = _with_private_settings(scenario)
    settings = dict(scenario.settings)
    if options.epsilon is not None:
        settings["privacy"] = {**settings.get("privacy", {}), "epsilon": options.epsilon}
        settings.pop("patience", None)
        scenario = _with_fixed_categories(scenario)
    aggregation = dict(settings.get("aggregation", {}))
    if options.secure is not None:
        aggregation["secure"] = options.secure
    if options.rule is not None:
        aggregation["rule"] = options.rule
    # An option that turns a protection off also removes the settings that depend on it.
    if options.secure is False and "privacy" not in settings:
        aggregation.pop("max_update", None)
    if options.rule == "fedavg":
        aggregation.pop("max_byzantine", None)
    elif options.rule is not None:
        aggregation.pop("weighting", None)
    return replace(scenario, settings=settings | ({"aggregation": aggregation} if aggregation else {}))


def check(scenario: Scenario, count: int, rounds: int) -> None:
    """Raise `JobFileError` or `LearnerError` if a new network of `count` members could not run the scenario's job."""
    try:
        read_proposal(scenario.folder, job=job_of(scenario), count=count, protocol=LATEST, rounds=rounds)
    except JobFileError as error:
        # The cause may be an option, so don't blame the file.
        raise JobFileError(str(error).removeprefix(f"{scenario.folder}: ")) from error


def _with_fixed_categories(scenario: Scenario) -> Scenario:
    """A private job shares no category names, so its open columns keep only the listed ones."""
    columns = scenario.recipe.get("columns")
    if not isinstance(columns, list) or not all(isinstance(column, dict) for column in columns):
        return scenario
    fixed = [{key: value for key, value in column.items() if key != "open"} for column in columns]
    return replace(scenario, recipe=scenario.recipe | {"columns": fixed})


def _with_private_settings(scenario: Scenario) -> Scenario:
    path = scenario.folder / PRIVATE_SETTINGS
    changes: dict[str, Any] = json.loads(path.read_bytes()) if path.exists() else {}
    recipe, ranges = scenario.recipe | changes.get("recipe", {}), changes.get("ranges", {})
    recipe["columns"] = [
        column | {"range": ranges[column["name"]]} if column["name"] in ranges else column
        for column in recipe["columns"]
    ]
    tables = {name: changes[name] for name in ("aggregation", "privacy") if name in changes}
    return replace(
        scenario, rounds=changes.get("rounds", scenario.rounds), recipe=recipe, settings=scenario.settings | tables
    )
