"""Runs the detector of missing-value codes on a job's rows."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from statistics import NormalDist
from typing import Final

import numpy as np

from node.base.messages import Message
from node.learning.data.additions import coded_differently
from node.learning.data.arrays import Floats
from node.learning.data.range_errors import range_findings
from node.learning.data.ranges import outside_bounds, outside_model, why_label_is_far
from node.learning.data.rows import Rows, untransformed
from node.learning.data.survival import times_and_events
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.preprocessing import Preprocessing, Standardization
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import NEUTRAL_SCALING
from node.tables import SuspectedCode, describe_codes, find_missing_codes, may_have_codes, parse_read_as

FEW_VALUES: Final = 100
"""A column with fewer values is also compared with the model's training distribution."""
_NORMAL_QUANTILES: Final = np.array(NormalDist().quantiles(1001))
_SIGNIFICANT_DIGITS: Final = 12


def suspected_codes(recipe: Recipe, rows: Rows) -> list[SuspectedCode]:
    """Return the codes in the numeric inputs and the label that are neither declared nor confirmed as real."""
    read_as = parse_read_as(rows.read_as)
    return [
        code
        for name, values in _raw_columns(recipe, rows)
        for code in find_missing_codes(
            name, values, real=read_as.real_in(name), labelled=rows.nonresponses.get(name, ())
        )
    ]


def code_warnings(recipe: Recipe, rows: Rows) -> list[str]:
    """Return a finding if there are `suspected_codes`."""
    return _code_findings(suspected_codes(recipe, rows))


def check_inputs(preprocessing: Preprocessing, rows: Rows) -> list[str]:
    """Return the findings about a model's inputs, and about the labels that it uses as history."""
    recipe = preprocessing.recipe
    outside = coded_differently(recipe, rows, preprocessing.categories) | outside_model(preprocessing, rows)
    if rows.labels is None and recipe.lags_label:
        rows = replace(rows, labels=rows.label_history)
    if recipe.lags_label and rows.labels is not None and (reason := why_label_is_far(preprocessing, rows.labels)):
        outside.setdefault(recipe.label_name, reason)
    outside = outside_bounds(recipe, rows) | outside
    return [*range_findings(outside), *_code_findings(codes_for_model(preprocessing, rows))]


def _code_findings(codes: Sequence[SuspectedCode]) -> list[str]:
    if not codes:
        return []
    return [Message.finding("missing-codes-suspected", "{codes}", codes=describe_codes(codes))]


def codes_for_model(preprocessing: Preprocessing, rows: Rows) -> list[SuspectedCode]:
    """Like `suspected_codes`, but also for a file with too few rows for a code to stand out among them."""
    recipe, read_as = preprocessing.recipe, parse_read_as(rows.read_as)
    declared, codes = {column.name: column for column in recipe.numeric}, []
    for name, values in _raw_columns(recipe, rows):
        real = read_as.real_in(name)
        labelled = rows.nonresponses.get(name, ())
        suspects = {code.value: code for code in find_missing_codes(name, values, real=real, labelled=labelled)}
        if name in declared and np.count_nonzero(~np.isnan(values)) < FEW_VALUES and may_have_codes(values):
            scaling = preprocessing.label_scaling if name == recipe.label_name else preprocessing.numeric[name]
            reference = _reference_sample(declared[name], scaling)
            reference = reference if (values % 1 > 0).any() else np.rint(reference)
            for code in find_missing_codes(name, np.concatenate([values, reference]), real=real):
                if count := int(np.count_nonzero(values == code.value)):
                    suspects.setdefault(code.value, replace(code, rows=count))
        codes += [suspects[value] for value in sorted(suspects)]
    return codes


def _raw_columns(recipe: Recipe, rows: Rows) -> Iterator[tuple[str, Floats]]:
    """Yield each numeric column as the file has it. A program's `load_data` parses its own."""
    if rows.examples is not None:
        return
    for column in recipe.columns:
        if isinstance(column, Numeric) and column.name in rows.numeric:
            yield column.name, _raw_values(column, rows.numeric[column.name])
    if rows.labels is not None and isinstance(recipe.label, Numeric):
        yield recipe.label.name, _raw_values(recipe.label, rows.labels)
    elif rows.labels is not None and isinstance(recipe.label, Survival):
        yield recipe.label.name, times_and_events(rows.labels)[0]


def _raw_values(column: Numeric, values: Floats) -> Floats:
    """Undo the transform, and its rounding error, which would turn 999 into 998.9999999999998."""
    if column.transform == "none":
        return values
    raw: np.ndarray = untransformed(column, values)
    digits = np.ceil(np.log10(np.maximum(np.abs(raw), 1)))
    scale = 10.0 ** np.maximum(_SIGNIFICANT_DIGITS - digits, 0)
    rounded: Floats = np.rint(raw * scale) / scale
    return rounded


def _reference_sample(column: Numeric, scaling: Standardization) -> Floats:
    """Stand in for the training rows, of which a model keeps only the mean and the scale."""
    if (scaling.mean, scaling.scale) == NEUTRAL_SCALING:
        return np.empty(0)
    with np.errstate(over="ignore"):
        sample = untransformed(column, scaling.mean + _NORMAL_QUANTILES * scaling.scale)
    # A normal distribution's lower tail would explain the negative codes of a quantity such as an age.
    low, high = column.range or (0 if scaling.mean > scaling.scale else -VALUE_MAX, VALUE_MAX)
    return sample[(low <= sample) & (sample <= high)]
