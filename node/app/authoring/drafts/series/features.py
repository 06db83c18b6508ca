"""Chooses the lags and windows of a draft from the time step and the horizon. Lengths here are numbers of steps."""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final

from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.series.log import CYCLE_STEPS, Cadence
from node.learning.data.history.rules import SEASONS
from node.learning.spec.history import INPUTS_MAX, NAME_LENGTH_MAX, Features
from node.learning.spec.spans import Span, kind_of, length_of, span_of

SEASON_STEPS_MAX: Final = 2_016
"""A week of five-minute steps. A forecast uses no longer season, unless it is the shortest."""
RECENT_STEPS: Final = (1, 2)
SHORT_WINDOWS: Final = (3, 10)
LONG_WINDOW: Final = 400
"""The mean over this window stands for a machine's own normal level."""
INPUT_FEATURES_MAX: Final = 96
"""Every feature adds to what members compute and send, so a wide table gets them for only some columns."""
SUFFIX_LENGTH_MAX: Final = 32
IMPLIED_INPUTS_MAX: Final = 4
"""What `every_step` and `naive` add."""


def choose_features(
    label: Input, measured: Sequence[str], cadence: Cadence, horizon: Span | None, *, columns: int
) -> list[Features]:
    """The features for a model that has `columns` other inputs. The first of the `measured` columns are preferred."""
    chosen, room = [], INPUTS_MAX - columns
    if horizon is None:
        summaries = _condition(cadence)
    else:
        chosen.append(Features.model_validate({"columns": (label.name,), **_forecast(label, cadence, horizon)}))
        room -= len(chosen[0].summaries) + IMPLIED_INPUTS_MAX
        summaries = {"mean": _windows(cadence)[:1]}
    count = min(max(room, 0), INPUT_FEATURES_MAX) // sum(map(len, summaries.values()))
    names = [name for name in measured if len(name) + SUFFIX_LENGTH_MAX <= NAME_LENGTH_MAX][:count]
    if names:
        # The order is published, and should not reveal the correlations.
        chosen.append(Features.model_validate({"columns": tuple(sorted(names)), **summaries}))
    return chosen


def _condition(cadence: Cadence) -> dict[str, Any]:
    """A reading without its noise, its unrest, and how far it has moved from the machine's normal level."""
    short, long = _spans([_short_window(cadence), LONG_WINDOW], cadence)
    return {"mean": (short,), "std": (short,), "drift": ((short, long),)}


def _forecast(label: Input, cadence: Cadence, horizon: Span) -> dict[str, Any]:
    summaries: dict[str, Any] = {"last": True}
    if cadence.is_regular:
        last_step = math.ceil(round(length_of(horizon) / length_of(cadence.step), 6))
        # With a season among them, the model can compare the last known value with the same point of an earlier one.
        recent = {*RECENT_STEPS, *_seasons(cadence)}
        summaries["recent"] = _spans((steps for steps in recent if _fits(steps, cadence)), cadence)
        summaries["lags"] = _spans(_lags(last_step, cadence), cadence)
    if label.kind != "categorical":
        summaries["mean"] = tuple(dict.fromkeys([*_spans([_short_window(cadence)], cadence), *_windows(cadence)]))
    return summaries


def _lags(last_step: int, cadence: Cadence) -> set[int]:
    """The same point of the latest known seasons. Without a calendar, the model finds a short cycle by itself."""
    seasons = _seasons(cadence)
    lags = set(seasons or CYCLE_STEPS)
    for season, count in seasons.items():
        latest = math.ceil(last_step / season)
        lags |= {season * number for number in range(latest, latest + count)}
    return {lag for lag in lags if _fits(lag, cadence)}


def _windows(cadence: Cadence) -> tuple[Span, ...]:
    windows = list(_seasons(cadence))
    if not windows or windows[0] > LONG_WINDOW:
        windows.insert(0, _short_window(cadence))
    if len(windows) == 1 and _fits(4 * windows[0], cadence):
        windows.append(4 * windows[0])
    return _spans(windows, cadence)


def _seasons(cadence: Cadence) -> dict[int, int]:
    seasons: dict[int, int] = {}
    for season, count in SEASONS.get(kind_of(cadence.step), {}).items():
        steps = round(length_of(season) / length_of(cadence.step))
        if steps > 1 and _fits(steps, cadence) and (steps <= SEASON_STEPS_MAX or not seasons):
            seasons[steps] = count
    return seasons


def _short_window(cadence: Cadence) -> int:
    return max((window for window in SHORT_WINDOWS if _fits(window, cadence)), default=SHORT_WINDOWS[0])


def _fits(steps: int, cadence: Cadence) -> bool:
    """Whether most rows have this much history."""
    return 3 * steps <= cadence.steps


def _spans(steps: Iterable[int], cadence: Cadence) -> tuple[Span, ...]:
    return tuple(span_of(count * length_of(cadence.step), kind_of(cadence.step)) for count in sorted(steps))
