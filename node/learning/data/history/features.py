"""Adds a recipe's history features to a table's rows, and lags the inputs that are not known in advance."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.data.advice import rows_have
from node.learning.data.arrays import Codes, Floats
from node.learning.data.history.series import Series
from node.learning.data.rows import MISSING, Rows, flags_of, transformed, untransformed
from node.learning.data.timeline import Timeline
from node.learning.spec.columns import Boolean, Date, Numeric
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.history import Derived
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of

STEP_RATIO_MAX: Final = 1.5
"""If rows are usually this much closer or further apart than the step, the owner gets a note."""
NEAR_MISS_SHARE_MAX: Final = 0.1


def with_history(recipe: Recipe, rows: Rows, labels: Floats | None) -> Rows:
    """Compute the model's inputs for all of a file's `rows`. Raises `LearnerError`, except for a private job.

    `labels` has NaN for unlabelled rows, and is needed if the recipe lags the label.
    """
    assert recipe.history is not None
    assert rows.timeline is not None
    series = Series(rows.timeline, recipe.history.step)
    if recipe.privacy is None:
        _require_times(recipe, recipe.history.step, rows.timeline, series)
    numeric, codes = dict(rows.numeric), dict(rows.codes)
    for column in recipe.measured:
        if isinstance(column, Numeric | Date):
            numeric[column.name] = series.latest(numeric[column.name], recipe.horizon, is_code=isinstance(column, Date))
        else:
            codes[column.name] = _to_codes(series.latest(_to_floats(codes[column.name]), recipe.horizon, is_code=True))
    sources = recipe.sources
    for feature in recipe.derived:
        column = feature.column(sources)
        horizon = None if feature.source in recipe.known else recipe.horizon
        values = _source_values(recipe, rows, labels, feature.source)
        if isinstance(column, Numeric):
            values = _compute(series, feature, untransformed(column, values), horizon, is_code=False)
            numeric[column.name] = transformed(column, values.clip(-VALUE_MAX, VALUE_MAX, out=values))
        else:
            codes[column.name] = _to_codes(_compute(series, feature, values, horizon, is_code=True))
    if (anchor := recipe.anchor) is not None:
        for name in (feature.name for feature in recipe.derived if feature.is_relative_to(anchor)):
            numeric[name] = (numeric[name] - numeric[anchor.name]).clip(-VALUE_MAX, VALUE_MAX)
    notes = _notes(recipe, recipe.history.step, rows.timeline, series)
    undeclared = {name: own.capped_at(rows.codes[name]) for name, own in rows.undeclared.items()}
    return replace(
        rows, numeric=numeric, codes=codes, undeclared=undeclared, notes=(*rows.notes, *notes), label_history=labels
    )


def _source_values(recipe: Recipe, rows: Rows, labels: Floats | None, name: str) -> Floats:
    if name == recipe.label_name:
        assert labels is not None
        return labels
    if name in rows.numeric:
        return rows.numeric[name]
    codes = rows.codes[name]
    return flags_of(codes) if isinstance(recipe.sources[name], Boolean) else _to_floats(codes)


def _compute(series: Series, feature: Derived, values: Floats, horizon: Span | None, *, is_code: bool) -> Floats:
    match feature.summary:
        case "last":
            return series.last(values, horizon, is_code=is_code)
        case "lag":
            return series.lag(values, feature.spans[0], horizon, is_code=is_code)
        case "drift":
            short, long = (series.rolling("mean", values, window, horizon) for window in feature.spans)
            return short - long
        case statistic:
            return series.rolling(statistic, values, feature.spans[0], horizon)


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


def _notes(recipe: Recipe, step: Span, timeline: Timeline, series: Series) -> Iterator[str]:
    """Tell the owner about rows whose history may not be what they expect."""
    if len(unplaced := timeline.numbers[~timeline.is_placed]):
        advice = ""
        if recipe.privacy and timeline.is_dates:
            advice = "; a private job reads dates only as 2024-01-31 14:30, and only if they fit the column's `zone`"
        yield (
            f"{rows_have(len(unplaced))} no valid {_keys(recipe, 'or')}, and so no history, such as row "
            f"{unplaced[0]}{advice}"
        )
    first, second = series.repeats()
    if len(first):
        yield (
            f"{rows_have(len(first))} the same {_keys(recipe, 'and')} as another, such as rows "
            f"{timeline.numbers[first[0]]} and {timeline.numbers[second[0]]}; lags use their mean. If they belong to "
            "different series, the job's `group` must tell them apart"
        )
    steps = series.usual_steps()
    if steps is not None and not 1 / STEP_RATIO_MAX <= steps <= STEP_RATIO_MAX:
        yield (
            f"column {recipe.time}: rows are usually {steps:.3g} steps apart, where the job's step is {step}; check "
            "the unit of time, or resample the rows"
        )
    elif recipe.horizon is not None and series.near_misses(recipe.horizon) > NEAR_MISS_SHARE_MAX * len(timeline.times):
        yield (
            f"column {recipe.time}: the times jitter, so a value is often just under {recipe.horizon} old, and the "
            f"forecast must use the one before it. For better forecasts, round the times to the step of {step}"
        )


def _keys(recipe: Recipe, conjunction: str) -> str:
    return f" {conjunction} ".join(recipe.series_columns)
