"""Adds a recipe's history features to a table's rows, and lags the inputs that are not known in advance."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, Literal

import numpy as np

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.advice import rows_have
from node.learning.data.arrays import Codes, Floats
from node.learning.data.history.rules import forecast_by, past_errors, scales_from
from node.learning.data.history.series import Lead, Series
from node.learning.data.history.steps import drawn_steps, leads_of, shortest_steps
from node.learning.data.rows import MISSING, Rows, flags_of, transformed, untransformed
from node.learning.data.timeline import Timeline
from node.learning.spec.columns import Boolean, Date, Numeric
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.history import Derived, Summary
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of

STEP_RATIO_MAX: Final = 1.5
"""If rows are usually this much closer or further apart than the step, the owner gets a note."""
GAPS_MIN: Final = 20
SINGLE_STEPS_SHARE_MIN: Final = 0.05
"""If fewer of at least `GAPS_MIN` gaps are about one step, the log has another step."""
NEAR_MISS_SHARE_MAX: Final = 0.1
SCALED_MAX: Final = 30.0
"""Limit on a difference in a series' scale, which is tiny after a long run of equal values."""

Steps = Literal["drawn", "shortest"] | int
"""The steps of `drawn_steps` or `shortest_steps`, or one step for all rows."""


def with_history(recipe: Recipe, rows: Rows, labels: Floats | None, steps: Steps) -> Rows:
    """Compute the model's inputs for all of a file's `rows`. Raises `LearnerError`, except for a private job.

    `labels` has NaN for unlabelled rows, and is needed if the recipe lags the label. `steps` matters only if the model
    forecasts every step.
    """
    assert recipe.history is not None
    assert rows.timeline is not None
    series = Series(rows.timeline, recipe.history.step)
    if recipe.privacy is None:
        _require_times(recipe, recipe.history.step, rows.timeline, series)

    def observed(values: Floats, *, is_code: bool) -> Floats:
        return values if recipe.last_step is None else series.observations(values, is_code=is_code)

    lead, implied = _lead_and_implied(recipe, series, rows.timeline, labels, steps)
    numeric, codes = dict(rows.numeric), dict(rows.codes)
    for column in recipe.measured:
        is_code = not isinstance(column, Numeric)
        if isinstance(column, Numeric | Date):
            numeric[column.name] = series.latest(observed(numeric[column.name], is_code=is_code), lead, is_code=is_code)
        else:
            values = observed(_to_floats(codes[column.name]), is_code=True)
            codes[column.name] = _to_codes(series.latest(values, lead, is_code=True))
    sources = recipe.sources
    for feature in recipe.derived:
        if feature.summary in implied:
            numeric[feature.name] = implied[feature.summary].clip(-VALUE_MAX, VALUE_MAX)
            continue
        column = feature.column(sources)
        own_lead = None if feature.source in recipe.known else lead
        values = _source_values(recipe, rows, labels, feature.source)
        if isinstance(column, Numeric):
            values = observed(untransformed(column, values), is_code=False)
            values = _compute(series, feature, values, own_lead, is_code=False)
            numeric[column.name] = transformed(column, values.clip(-VALUE_MAX, VALUE_MAX, out=values))
        else:
            values = _compute(series, feature, observed(values, is_code=True), own_lead, is_code=True)
            codes[column.name] = _to_codes(values)
    anchor = recipe.anchor
    for feature in recipe.derived:
        if anchor is not None and feature.is_relative_to(anchor):
            numeric[feature.name] = (numeric[feature.name] - numeric[anchor.name]).clip(-VALUE_MAX, VALUE_MAX)
        if feature.is_scaled_with(anchor):
            numeric[feature.name] = in_scale(numeric[feature.name], implied["scale"])
    notes = _notes(recipe, recipe.history.step, rows.timeline, series, labels)
    undeclared = {name: own.capped_at(rows.codes[name]) for name, own in rows.undeclared.items()}
    computed = replace(rows, numeric=numeric, codes=codes, undeclared=undeclared, notes=(*rows.notes, *notes))
    if recipe.last_step is None or labels is None:
        return replace(computed, label_history=labels)
    return replace(
        computed, label_history=labels, log=rows, known_labels=series.count(series.observations(labels), lead)
    )


def at_step(recipe: Recipe, rows: Rows, step: int) -> Rows:
    """A file's rows again, each with the inputs of a forecast that is made `step` steps before its time."""
    assert rows.log is not None, "they are a whole file's rows, and the model forecasts every step"
    computed = with_history(recipe, rows.log, rows.label_history, step)
    numeric = {name: rows.select_kept(values) for name, values in computed.numeric.items()}
    codes = {name: rows.select_kept(values) for name, values in computed.codes.items()}
    assert computed.known_labels is not None
    return replace(rows, numeric=numeric, codes=codes, known_labels=rows.select_kept(computed.known_labels))


def lead_of(recipe: Recipe, rows: Rows) -> Lead:
    """How long before their times the forecasts of rows with features are made."""
    if recipe.history is None or recipe.horizon is None or recipe.last_step is None:
        return recipe.horizon
    return leads_of(steps_of(recipe, rows), recipe.history.step, recipe.horizon)


def steps_of(recipe: Recipe, rows: Rows) -> Floats:
    """Each row's step, if the model forecasts every one."""
    return rows.numeric[Derived(recipe.label_name, "step", ()).name]


def in_scale(differences: Floats, scales: Floats) -> Floats:
    """Divide differences of the label by their series' scales."""
    return (differences / scales).clip(-SCALED_MAX, SCALED_MAX)


def _lead_and_implied(
    recipe: Recipe, series: Series, timeline: Timeline, labels: Floats | None, steps: Steps
) -> tuple[Lead, dict[Summary, Floats]]:
    """When each row's forecast is made, and the inputs that `every_step` and `naive` add."""
    if recipe.history is None or recipe.horizon is None or recipe.last_step is None:
        return recipe.horizon, {}
    assert labels is not None
    if steps == "drawn":
        numbers = drawn_steps(series, timeline, recipe.seed, recipe.last_step)
    elif steps == "shortest":
        numbers = shortest_steps(series, labels, recipe.last_step)
    else:
        numbers = np.full(len(labels), float(steps))
    lead = leads_of(numbers, recipe.history.step, recipe.horizon)
    if (naive := recipe.naive) is None:
        return lead, {"step": numbers}
    known = series.observations(labels)
    errors = past_errors(series, naive, known, recipe.history.step, recipe.horizon)
    return lead, {
        "step": numbers,
        "start": forecast_by(series, naive, known, lead),
        "scale": scales_from(series, naive, errors, recipe.history.step, recipe.horizon, lead),
        "error": series.last(errors, lead),
    }


def _source_values(recipe: Recipe, rows: Rows, labels: Floats | None, name: str) -> Floats:
    if name == recipe.label_name:
        assert labels is not None
        return labels
    if name in rows.numeric:
        return rows.numeric[name]
    codes = rows.codes[name]
    return flags_of(codes) if isinstance(recipe.sources[name], Boolean) else _to_floats(codes)


def _compute(series: Series, feature: Derived, values: Floats, lead: Lead, *, is_code: bool) -> Floats:
    match feature.summary:
        case "last":
            return series.last(values, lead, is_code=is_code)
        case "recent":
            return series.recent(values, feature.spans[0], lead, is_code=is_code)
        case "lag":
            return series.lag(values, feature.spans[0], lead, is_code=is_code)
        case "mean" | "std" | "min" | "max":
            return series.rolling(feature.summary, values, feature.spans[0], lead)
        case _:
            short, long = (series.rolling("mean", values, window, lead) for window in feature.spans)
            return short - long


def _to_floats(codes: Codes) -> Floats:
    return np.where(codes == MISSING, np.nan, codes)


def _to_codes(values: Floats) -> Codes:
    return np.nan_to_num(values, nan=MISSING).astype(np.int32)


def _require_times(recipe: Recipe, step: Span, timeline: Timeline, series: Series) -> None:
    if not timeline.is_placed.any():
        raise LearnerError(f"Cannot compute history features: {_keys(recipe, 'or')} is empty in every row. Fill it in.")
    first, second = series.repeats()
    differs = timeline.times[first] != timeline.times[second]
    if kind_of(step) == "months" and differs.any():
        pair = differs.argmax()
        raise LearnerError(
            f"Column {recipe.time}, rows {timeline.numbers[first[pair]]} and {timeline.numbers[second[pair]]}: the "
            f"times differ within one month, but the job's step is {step}. Aggregate the rows by month."
        )


def _notes(recipe: Recipe, step: Span, timeline: Timeline, series: Series, labels: Floats | None) -> Iterator[str]:
    """Tell the owner about rows whose history may not be what they expect."""
    if len(unplaced := timeline.numbers[~timeline.is_placed]):
        advice = ""
        if recipe.privacy and timeline.is_dates:
            advice = Message.of(
                "; a private job reads dates only as 2024-01-31 14:30, and only if they fit the column's `zone`"
            )
        yield Message.finding(
            "rows-without-history",
            "{rows_have} no valid {keys}, and so no history, such as row {row}{advice}",
            rows_have=rows_have(len(unplaced)),
            keys=_keys(recipe, "or"),
            row=unplaced[0],
            advice=advice,
        )
    first, second = series.repeats(None if recipe.last_step is None else labels)
    if len(first):
        may_be_gap = recipe.last_step is not None and series.is_at_night(second).any()
        yield Message.finding(
            "times-repeated",
            "{rows_have} the same {keys} as another, such as rows {first} and {second}; lags use their "
            "mean{exception}. If they belong to different series, the job's `group` must tell them apart",
            rows_have=rows_have(len(first)),
            keys=_keys(recipe, "and"),
            first=timeline.numbers[first[0]],
            second=timeline.numbers[second[0]],
            exception=Message.of(", except at night, when they count as a gap") if may_be_gap else "",
        )
    yield from _spacing_notes(recipe, step, series, len(timeline.times))


def _spacing_notes(recipe: Recipe, step: Span, series: Series, rows: int) -> Iterator[str]:
    gaps = series.gaps()
    usual = float(np.median(gaps)) if len(gaps) else 1.0
    if not 1 / STEP_RATIO_MAX <= usual <= STEP_RATIO_MAX:
        # A log that only lacks many rows, such as the days without a sale, still has some successive ones.
        is_step = (gaps >= 1 / STEP_RATIO_MAX) & (gaps <= STEP_RATIO_MAX)
        has_other_step = len(gaps) >= GAPS_MIN and is_step.mean() < SINGLE_STEPS_SHARE_MIN
        yield Message.finding(
            "step-differs" if has_other_step else "times-irregular",
            "column {column}: rows are usually {steps:.3g} steps apart, where the job's step is {step}; check the unit "
            "of time, or resample the rows",
            column=recipe.time,
            steps=usual,
            step=step,
        )
    elif recipe.horizon is not None and series.near_misses(recipe.horizon) > NEAR_MISS_SHARE_MAX * rows:
        yield Message.finding(
            "times-irregular",
            "column {column}: the times jitter, so a value is often just under {horizon} old, and the forecast must "
            "use the one before it. For better forecasts, round the times to the step of {step}",
            column=recipe.time,
            horizon=recipe.horizon,
            step=step,
        )


def _keys(recipe: Recipe, conjunction: str) -> str:
    return f" {conjunction} ".join(recipe.series_columns)
