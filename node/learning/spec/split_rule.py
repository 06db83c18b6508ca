"""What a recipe's splits keep together: whole groups, periods, or nothing beyond a row."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from node.learning.spec.recipe import Recipe

FOLLOWS_SPLIT: Final = "follows_split"
"""A key in the config of a task whose folds follow the rule.

Members compare a task's results, so a task without it keeps its random folds.
"""
_FIELDS: Final = ("held_out", "group", "time", "horizon", "privacy")

HOLDOUT_DIVISOR: Final = 5
"""A fifth of the rows is held out."""


@dataclass(frozen=True, slots=True)
class ByRow:
    """Rows are independent, unless a program groups its examples."""


@dataclass(frozen=True, slots=True)
class ByGroup:
    """Rows with the same value in the column stay together."""

    column: str


@dataclass(frozen=True, slots=True)
class ByTime:
    """A model is scored on later rows than it was trained on."""

    column: str


SplitRule = ByRow | ByGroup | ByTime


def split_rule(recipe: Recipe | Mapping[str, Any]) -> SplitRule:
    """The rule of a recipe, or of its unvalidated fields. Local tests follow it even if the job holds out nothing."""
    fields = recipe.model_dump(include=set(_FIELDS)) if isinstance(recipe, Recipe) else recipe
    match {name: fields.get(name) for name in _FIELDS}:
        case {"held_out": {"latest": str(column)}}:
            return ByTime(column)
        case {"held_out": str(column)} | {"privacy": {"unit": str(column)}}:
            return ByGroup(column)
        case {"time": str(column), "privacy": None} if fields.get("horizon") or not fields.get("group"):
            # In a private job, one row's time must not decide which others are trained on.
            return ByTime(column)
        case {"group": str(column)}:
            return ByGroup(column)
    return ByRow()


def explicit_held_out(fields: Mapping[str, Any]) -> Any:
    """The `held_out` of a recipe's fields, with `true` replaced by the setting that its `group` or `time` implies."""
    if fields.get("held_out") is True and (fields.get("group") or fields.get("time")) and not fields.get("evaluation"):
        match split_rule(fields):
            case ByGroup(column):
                return column
            case ByTime(column):
                return {"latest": column}
    return fields.get("held_out")
