"""Converts the weights of a linear model, which apply to standardized features, to the units of its columns."""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, assert_never

from node.base.buffers.views import Buffer
from node.learning.spec.columns import Boolean, Categorical, Column, Date, Numeric, Survival
from node.learning.spec.modelfile import finite_parameters
from node.learning.spec.models import LINEAR_BINS_LIMIT, Logistic
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe

_DATE_LEVELS: Final[dict[str, Sequence[object]]] = {
    "month": range(1, 13),
    "weekday": ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"),
    "hour": range(24),
}


@dataclass(frozen=True, slots=True)
class Term:
    """A number, which counts as 0 if it is missing, or a condition, which counts as 1 if it holds."""

    name: str
    """Such as `age`, `signed_log(income)`, `region = north` or `age is missing`."""
    coefficient: float
    unit: str | None = None
    limits: tuple[float, float] | None = None
    """A number is clipped to this range first. In a model with bins, it has one more term for each bin."""


@dataclass(frozen=True, slots=True)
class Equation:
    """One output of a linear model: the intercept, plus each term times its coefficient."""

    output: str
    """Such as `log odds that default is 1`."""
    intercept: float
    terms: tuple[Term, ...]


def equations_of(preprocessing_json: bytes, parameters: Buffer) -> tuple[Equation, ...]:
    """One for each of three or more classes, and otherwise one. Empty unless the model is linear."""
    preprocessing = read_preprocessing(preprocessing_json)
    if not isinstance(preprocessing.recipe.model, Logistic):
        return ()
    return tuple(_equation(preprocessing, *output) for output in _outputs(preprocessing, parameters))


def _outputs(preprocessing: Preprocessing, parameters: Buffer) -> Iterator[tuple[str, float, Iterable[float]]]:
    """The name, the bias and the weights of each output."""
    recipe = preprocessing.recipe
    label = recipe.label
    count = max(1, len(recipe.classes))
    flat = finite_parameters(preprocessing, parameters, "The model").astype(float)
    biases = flat[:count]
    weights = flat[count:].reshape(count, -1)
    if isinstance(label, Numeric):
        scaling = preprocessing.numeric[label.name]
        output = _transformed(label) if recipe.anchor is None else f"{label.name} - {recipe.anchor.name}"
        if recipe.naive is not None:
            output = f"({output}) / {label.name}_scale"
        yield output, biases[0] * scaling.scale + scaling.mean, weights[0] * scaling.scale
    elif isinstance(label, Survival):
        yield f"log relative hazard of {label.event}", biases[0], weights[0]
    elif not recipe.classes:
        yield f"log odds that {recipe.label_name} is 1", biases[0], weights[0]
    elif count == 2:
        # The softmax of two logits is the sigmoid of their difference.
        output = f"log odds that {recipe.label_name} is {recipe.classes[1]}"
        yield output, biases[1] - biases[0], weights[1] - weights[0]
    else:
        for name, bias, own in zip(recipe.classes, biases, weights, strict=True):
            yield f"softmax logit that {recipe.label_name} is {name}", bias, own


def _equation(preprocessing: Preprocessing, output: str, bias: float, weights: Iterable[float]) -> Equation:
    remaining = map(float, weights)
    plain = iter(list(itertools.islice(remaining, preprocessing.width)))
    intercept = float(bias)
    terms = []
    for column in preprocessing.recipe.inputs:
        terms += _terms(preprocessing, column, plain)
        if_missing = next(plain) if column.indicate_missing else 0.0
        if isinstance(column, Numeric):
            # The model centres a number, and imputes its mean.
            at_mean = terms[-1].coefficient * preprocessing.numeric[column.name].mean
            intercept -= at_mean
            if_missing += at_mean
            if heights := list(itertools.islice(remaining, preprocessing.recipe.bin_features)):
                segments, offset = _segments(preprocessing, column, heights)
                terms += segments
                intercept += offset
                if_missing += heights[len(heights) // 2] - offset
        if if_missing:
            terms.append(Term(f"{column.name} is missing", if_missing))
    return Equation(output, intercept, tuple(terms))


def _terms(preprocessing: Preprocessing, column: Column, weights: Iterator[float]) -> list[Term]:
    """Takes the column's weights, in the order of `data.features`."""
    match column:
        case Numeric():
            scaling = preprocessing.numeric[column.name]
            reach = preprocessing.recipe.clip * scaling.scale
            limits = (scaling.mean - reach, scaling.mean + reach)
            return [Term(_name_of(preprocessing.recipe, column), next(weights) / scaling.scale, column.unit, limits)]
        case Categorical():
            return [Term(f"{column.name} = {level}", next(weights)) for level in preprocessing.categories[column.name]]
        case Boolean():
            weight = next(weights)
            signed = {"true": weight, "false": -weight}
            return [Term(f"{column.name} = {level}", signed[level]) for level in preprocessing.categories[column.name]]
        case Date():
            names = (f"{part}({column.name}) = {level}" for part in column.parts for level in _DATE_LEVELS[part])
            return [Term(name, next(weights)) for name in names]
        case _:
            assert_never(column)


def _segments(preprocessing: Preprocessing, column: Numeric, heights: Sequence[float]) -> tuple[list[Term], float]:
    """The curve with these heights at the edges of a column's bins: a clipped term for each bin, and a constant."""
    scaling = preprocessing.numeric[column.name]
    width = 2 * LINEAR_BINS_LIMIT * scaling.scale / preprocessing.recipe.bins
    reach = preprocessing.recipe.clip * scaling.scale
    offset = heights[0]
    terms = []
    for index, (left, right) in enumerate(itertools.pairwise(heights)):
        low = scaling.mean - LINEAR_BINS_LIMIT * scaling.scale + index * width
        slope = (right - left) / width
        offset -= slope * low
        # The value is clipped before it reaches the bins.
        first, last = (min(max(end, low), low + width) for end in (scaling.mean - reach, scaling.mean + reach))
        terms.append(Term(_transformed(column), slope, column.unit, (first, last)))
    return terms, offset


def _name_of(recipe: Recipe, column: Numeric) -> str:
    anchor = recipe.anchor
    feature = next((one for one in recipe.derived if one.name == column.name), None)
    if anchor is None or feature is None:
        return _transformed(column)
    name = f"({column.name} - {anchor.name})" if feature.is_relative_to(anchor) else _transformed(column)
    return f"{name} / {anchor.source}_scale" if feature.is_scaled_with(anchor) else name


def _transformed(column: Numeric) -> str:
    return column.name if column.transform == "none" else f"{column.transform}({column.name})"
