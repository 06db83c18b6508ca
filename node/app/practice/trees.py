"""Replaces the model of a scenario with gradient-boosted trees, for `lepton spawn --model trees`."""

from dataclasses import replace

from node.app.authoring.drafts.trees import PATIENCE
from node.app.practice.plan import Scenario
from node.app.practice.processes import ClusterError
from node.learning.spec.families import TREES
from node.learning.spec.trees import Trees


def with_trees(scenario: Scenario) -> Scenario:
    """Return the scenario with its columns, and the settings that a draft of trees has. Raises `ClusterError`."""
    if scenario.spec.family is TREES:
        return scenario
    if not scenario.spec.has_columns:
        raise ClusterError(f"trees need a table, but the job of {scenario.name} has no columns; remove --model")
    recipe = {name: value for name, value in scenario.recipe.items() if name not in (*TREES.inapplicable, "metric")}
    recipe["columns"] = [_untransformed(column) for column in recipe["columns"]]
    recipe |= {
        "label": _untransformed(recipe["label"]),
        "model": {"kind": "trees"},
        "held_out": recipe.get("held_out") or True,
    }
    settings = scenario.settings | {"patience": PATIENCE}
    return replace(scenario, recipe=recipe, rounds=Trees(kind="trees").n_estimators, settings=settings)


def _untransformed(column: object) -> object:
    return {key: value for key, value in column.items() if key != "transform"} if isinstance(column, dict) else column
