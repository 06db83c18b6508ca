"""Adapts the series settings of a job to the protocol version, because the previous release rejects unknown fields."""

from typing import Any, Final

from node.base.messages import Message
from node.learning.spec.history import FALLBACK_SINCE
from node.learning.spec.recipe import Recipe

_NEWER_HISTORY: Final = ("fallback", "minimum", "maximum")


def why_series_too_new(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to read a recipe's series settings, if they may."""
    if protocol >= FALLBACK_SINCE:
        return ""
    history = recipe.history
    if history is not None and (history.fallback or history.bounds):
        subject = "a forecast with `fallback`, `minimum` or `maximum`"
    elif recipe.fold_groups:
        subject = "`fold_groups`"
    else:
        return ""
    return Message.of(
        "{subject} needs protocol version {needed}, but the network has {protocol}. Run `{lepton network upgrade}`",
        subject=subject,
        needed=FALLBACK_SINCE,
        protocol=protocol,
    )


def series_for_protocol(recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
    """A job file's recipe with the protocol's defaults and without later settings, and a note on what that costs."""
    if protocol >= FALLBACK_SINCE:
        return with_series_defaults(recipe), ()
    older = {name: value for name, value in recipe.items() if name != "fold_groups"}
    history = recipe.get("history")
    if not isinstance(history, dict):
        return older, ()
    older["history"] = {name: value for name, value in history.items() if name not in _NEWER_HISTORY}
    if history.keys().isdisjoint(_NEWER_HISTORY):
        return older, ()
    note = Message.of(
        "The network has protocol version {protocol}, so the forecast ignores `fallback`, `minimum` and "
        "`maximum`. To avoid that, run `{lepton network upgrade}` and propose it again.",
        protocol=protocol,
    )
    return older, (note,)


def with_series_defaults(recipe: dict[str, Any]) -> dict[str, Any]:
    """Add the defaults of new jobs. `Recipe` cannot have them, because stored recipes must keep their meaning."""
    if "group" in recipe:
        recipe = {"fold_groups": True, **recipe}
    history = recipe.get("history")
    if isinstance(history, dict) and history.get("naive"):
        recipe = {**recipe, "history": {"fallback": True, **history}}
    return recipe
