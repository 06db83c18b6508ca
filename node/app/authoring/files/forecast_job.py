"""Adapts the series settings of a job to the protocol version, because older releases reject unknown fields."""

import json
import math
from typing import Any, Final

from node.learning.spec.history import EVERY_STEP_SINCE, FALLBACK_SINCE, Features, History
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of, length_of, span_of

_NEWER_HISTORY: Final = ("fallback", "minimum", "maximum")


def why_series_too_new(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to read a recipe's series settings, if they may."""
    history = recipe.history
    if recipe.last_step is not None and protocol < EVERY_STEP_SINCE:
        subject, version = "a forecast with `every_step`", EVERY_STEP_SINCE
    elif history is not None and (history.fallback or history.bounds) and protocol < FALLBACK_SINCE:
        subject, version = "a forecast with `fallback`, `minimum` or `maximum`", FALLBACK_SINCE
    elif recipe.fold_groups and protocol < FALLBACK_SINCE:
        subject, version = "`fold_groups`", FALLBACK_SINCE
    else:
        return ""
    return f"{subject} needs protocol version {version}, but the network has {protocol}. Run `lepton network upgrade`"


def series_for_protocol(
    recipe: dict[str, Any], protocol: int, *, is_private: bool
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """A job file's recipe with the protocol's defaults and without later settings, and a note on what that costs."""
    if protocol >= FALLBACK_SINCE:
        return with_series_defaults(recipe), ()
    older = {name: value for name, value in recipe.items() if name != "fold_groups"}
    history = recipe.get("history")
    if not isinstance(history, dict):
        return older, ()
    older["history"] = {name: value for name, value in history.items() if name not in _NEWER_HISTORY}
    older, notes = _without_steps(older, protocol, is_private=is_private)
    if notes or history.keys().isdisjoint(_NEWER_HISTORY):
        return older, notes
    note = (
        f"The network has protocol version {protocol}, so the forecast ignores `fallback`, `minimum` and `maximum`. "
        "To avoid that, run `lepton network upgrade` and propose it again."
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


def _without_steps(
    recipe: dict[str, Any], protocol: int, *, is_private: bool
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Before the vote, forecast only a whole horizon ahead, so that an unedited draft can still be proposed."""
    if protocol >= EVERY_STEP_SINCE or "horizon" not in recipe:
        return recipe, ()
    try:
        history = History.model_validate_json(json.dumps(recipe["history"]))
        if not history.every_step:
            return recipe, ()
        features = [_at_horizon(one, history, recipe["horizon"]) for one in history.features]
    except ValueError, TypeError:
        return recipe, ()  # The validation of the whole recipe says what is wrong.
    is_relative = history.naive is not None and not is_private
    older = History(step=history.step, known=history.known, features=tuple(features), relative=is_relative)
    note = (
        f"The network has protocol version {protocol}, so every step of the forecast uses only rows that are a whole "
        "horizon old. It ignores `naive`, and has no intervals. To avoid that, run `lepton network upgrade` and "
        "propose it again."
    )
    return {**recipe, "history": older.model_dump(mode="json")}, (note,)


def _at_horizon(features: Features, history: History, horizon: Span) -> Features:
    """The values that the last step sees, as lags."""
    lead = 0.0 if set(features.columns) <= set(history.known) else length_of(horizon)
    lags = {length * max(1, math.ceil(lead / length)) for length in map(length_of, features.lags)}
    lags |= {lead + length for length in map(length_of, features.recent)}
    spans = tuple(span_of(lag, kind_of(horizon)) for lag in sorted(lags))
    return features.model_copy(update={"recent": (), "lags": spans})
