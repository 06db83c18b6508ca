"""Adapts the `typical` values of a job's columns to the protocol version."""

from typing import Any

from node.base.messages import Message
from node.learning.spec.columns import TYPICAL_SINCE
from node.learning.spec.recipe import Recipe


def why_typical_too_new(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to read a recipe's columns, if they may."""
    if protocol >= TYPICAL_SINCE or not any(column.typical for column in recipe.declared_numeric):
        return ""
    return Message.of(
        "`typical` needs protocol version {needed}, but the network has {protocol}. Run `{lepton network upgrade}`",
        needed=TYPICAL_SINCE,
        protocol=protocol,
    )


def typical_for_protocol(recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
    """A job file's recipe without `typical` if some members cannot read that, and a note on what that costs."""
    if protocol >= TYPICAL_SINCE:
        return recipe, ()
    older = dict(recipe)
    if "label" in recipe:
        older["label"] = _without_typical(recipe["label"])
    if isinstance(recipe.get("columns"), list):
        older["columns"] = [_without_typical(column) for column in recipe["columns"]]
    if older == recipe:
        return recipe, ()
    note = Message.of(
        "The network has protocol version {protocol}, so approvals ignore `typical`, and don't notice another "
        "unit. To avoid that, run `{lepton network upgrade}` and propose the job again.",
        protocol=protocol,
    )
    return older, (note,)


def _without_typical(column: object) -> object:
    if not isinstance(column, dict):
        return column
    return {key: value for key, value in column.items() if key != "typical"}
