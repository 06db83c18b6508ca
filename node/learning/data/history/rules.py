"""The naive rules. One of them is a forecast's starting value, and the best of each kind are its baselines."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np

from node.learning.data.arrays import Floats, Indices
from node.learning.data.history.series import Lead, Series
from node.learning.spec.history import Naive, Rule
from node.learning.spec.spans import COUNTER_RANGE, Span, SpanKind, kind_of, length_of, span_of

LAST: Final = Rule(rule="last")
SEASONS: Final[dict[SpanKind, dict[Span, int]]] = {"seconds": {"1d": 2, "7d": 4, "364d": 1}, "months": {"12mo": 2}}
"""Each season, and the number of lags that a draft adds for it. A year of 364 days keeps the weekday."""
WINDOW_STEPS: Final = (3, 10, 30, 400)
COVERAGE_MIN: Final = 0.5
"""A rule must have a value of its own for this share of the rows."""
RECENT_CYCLES: Final = 3
"""The rule's recent errors are those of this many horizons or seasons, whichever is longer."""
CYCLE_STEPS_MIN: Final = 3


@dataclass(frozen=True, slots=True)
class ScoredRule:
    """A rule's forecasts of some rows."""

    rule: Rule
    forecasts: Floats
    loss: float
    """The mean squared error, or the share of wrong classes."""


def candidate_rules(step: Span, cycles: Iterable[Span], *, is_number: bool) -> Iterator[Rule]:
    """The rules that apply to a series. A counter has no calendar, so the `cycles` are its seasons."""
    kind = kind_of(step)
    seasons = [season for season in SEASONS.get(kind, cycles) if length_of(season) > length_of(step)]
    yield LAST
    yield from (Rule(rule="seasonal", span=season) for season in seasons)
    if is_number:
        windows = [span_of(min(count * length_of(step), COUNTER_RANGE[1]), kind) for count in WINDOW_STEPS]
        if kind in SEASONS:
            windows += seasons
        yield from (Rule(rule="mean", span=window) for window in windows)


def forecast_by(series: Series, rule: Rule, values: Floats, lead: Lead) -> Floats:
    """Each row's forecast of a number, or NaN if its group has no value that is old enough."""
    own = _own_forecast(series, rule, values, lead, is_code=False)
    return np.where(np.isnan(own), series.last(values, lead), own)


def past_errors(series: Series, rule: Rule, values: Floats, step: Span, horizon: Span) -> Floats:
    """The rule's error in each row, a horizon ahead. In a series that is still too short for that, one step ahead."""
    distant = forecast_by(series, rule, values, horizon)
    return values - np.where(np.isnan(distant), forecast_by(series, rule, values, step), distant)


def scales_from(series: Series, naive: Naive, errors: Floats, step: Span, horizon: Span, lead: Lead) -> Floats:
    """Each row's scale, from the rule's `past_errors`.

    The model's noise grows with the scale, so it must fall when a series dies down. It rises only slowly, so that one
    burst doesn't enlarge all later corrections.
    """
    season = length_of(naive.span) if naive.span is not None and naive.rule == "seasonal" else 0
    cycle = max(length_of(horizon), season, CYCLE_STEPS_MIN * length_of(step))
    # A plain length, because a multiple of the longest span cannot be written with a unit.
    window = min(RECENT_CYCLES * cycle, COUNTER_RANGE[1])
    overall = series.rolling("mean", np.abs(errors), None, lead)
    recent = series.rolling("mean", np.abs(errors), window, lead)
    return np.nan_to_num(np.fmin(overall, recent)) + naive.smallest_unit


def best_rules(
    series: Series, rules: Iterable[Rule], values: Floats, lead: Lead, scored: Indices, *, is_number: bool
) -> list[ScoredRule]:
    """The rule of each kind that best forecasts the `scored` rows. A row without a last value gets NaN from all."""
    known = series.observations(values, is_code=not is_number)
    last = series.last(known, lead, is_code=not is_number)[scored]
    has_forecast = ~np.isnan(last + values[scored])
    best: dict[str, ScoredRule] = {}
    for rule in rules:
        own = _own_forecast(series, rule, known, lead, is_code=not is_number)[scored]
        if np.count_nonzero(~np.isnan(own)) < max(1, COVERAGE_MIN * has_forecast.sum()) or not has_forecast.any():
            continue
        # Dropping the rows after a gap would hide how a model does there.
        forecasts = np.where(np.isnan(own), last, own)
        errors = (forecasts - values[scored])[has_forecast]
        loss = float(np.mean(np.square(errors) if is_number else errors != 0))
        if rule.rule not in best or loss < best[rule.rule].loss:
            best[rule.rule] = ScoredRule(rule, forecasts, loss)
    return list(best.values())


def _own_forecast(series: Series, rule: Rule, values: Floats, lead: Lead, *, is_code: bool) -> Floats:
    if rule.span is None:
        return series.last(values, lead, is_code=is_code)
    if rule.rule == "seasonal":
        return series.lag(values, rule.span, lead, is_code=is_code)
    return series.rolling("mean", values, rule.span, lead)
