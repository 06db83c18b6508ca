"""Adapts a forecast of every step to a network whose members may run release 0.7.0, which rejects its fields."""

import json
import math
from typing import Any

from node.learning.spec.history import EVERY_STEP_SINCE, Features, History
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of, length_of, span_of


def why_no_steps(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to read a forecast, if they may."""
    if recipe.last_step is None or protocol >= EVERY_STEP_SINCE:
        return ""
    return (
        f"a forecast with `every_step` needs protocol version {EVERY_STEP_SINCE}, but the network has {protocol}. Run "
        "`lepton network upgrade`"
    )


def without_steps(recipe: dict[str, Any], protocol: int, *, is_private: bool) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Before the vote, forecast only a whole horizon ahead, so that an unedited draft can still be proposed."""
    if protocol >= EVERY_STEP_SINCE or "history" not in recipe or "horizon" not in recipe:
        return recipe, ()
    try:
        history = History.model_validate_json(json.dumps(recipe["history"]))
        if not history.every_step:
            return recipe, ()
        features = [_at_horizon(one, history, recipe["horizon"]) for one in history.features]
    except (ValueError, TypeError):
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
