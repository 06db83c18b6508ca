"""The preparation that all members share: recipe, scaling, and the layout of features and tensors.

Responsible for the preparation's canonical JSON, which every member derives byte for byte alike and which the model
file carries. Computing features from rows is left to `features`, first parameters to `initial`.
"""

import itertools
import math
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Final, Literal, Self

from pydantic import Field, ValidationError, model_validator

from node.base.errors import describe_errors
from node.base.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX, NormLayer
from node.base.ports import LearnerError
from node.learning.spec.recipe import (
    PARAMETERS_MAX,
    VALUE_MAX,
    Categorical,
    Logistic,
    Numeric,
    Program,
    Recipe,
    StrictModel,
    canonical_json,
)
from node.learning.spec.statistics import Scaling, categories_of

PREPROCESSING_BYTES_MAX: Final = 4 * 1024 * 1024
POOLED_CHANNELS_MAX: Final = 2**20
"""Of all BatchNorm layers together; ResNet-50 has 26,560."""


Shapes = tuple[tuple[str, tuple[int, ...]], ...]
"""Tensors by name, in ascending order."""


@dataclass(frozen=True, slots=True)
class Tensor:
    """One tensor of the model; the flat vector holds the tensors in the order of their names, each row by row."""

    name: str
    shape: tuple[int, ...]

    @property
    def length(self) -> int:
        """Values in it."""
        return math.prod(self.shape)


class Standard(StrictModel):
    """How a numeric column is standardised: (x - mean) / scale."""

    mean: Annotated[float, Field(ge=-2 * VALUE_MAX, le=2 * VALUE_MAX)]
    scale: Annotated[float, Field(gt=0, le=4 * VALUE_MAX)]


class Preprocessing(StrictModel):
    """What turns raw rows into the model's inputs, and flat parameters into its tensors."""

    version: Literal[1]
    recipe: Recipe
    numeric: dict[str, Standard]
    categories: dict[str, tuple[str, ...]]
    """Per categorical or boolean column the categories that have a feature, in the recipe's order."""
    tensors: Shapes

    @model_validator(mode="after")
    def _check(self) -> Self:
        if set(self.numeric) != {column.name for column in self.recipe.numeric}:
            raise ValueError("numeric: must hold the recipe's numeric columns")
        others = all_categories(self.recipe)
        if set(self.categories) != set(others):
            raise ValueError("categories: must hold the recipe's categorical and boolean columns")
        for name, kept in self.categories.items():
            if kept != tuple(category for category in others[name] if category in kept):
                raise ValueError(f"categories.{name}: must be categories of the recipe in its order")
        if isinstance(self.recipe.model, Program):
            _check_tensors(self.recipe, self.tensors)
            return self
        layout = lay_out(self.recipe, self.width)
        if self.tensors != tuple((tensor.name, tensor.shape) for tensor in layout):
            raise ValueError("tensors: must be the layout of the recipe's model")
        return self

    @property
    def width(self) -> int:
        """Features per row."""
        width = 0
        for column in self.recipe.columns:
            width += len(self.categories[column.name]) if isinstance(column, Categorical) else 1
            width += column.indicate_missing
        return width

    @property
    def layout(self) -> tuple[Tensor, ...]:
        """The tensors in the order of the flat vector."""
        return tuple(Tensor(name, shape) for name, shape in self.tensors)

    @property
    def length(self) -> int:
        """float32 values in the flat vector."""
        return sum(tensor.length for tensor in self.layout)


def _check_tensors(recipe: Recipe, tensors: Shapes) -> None:
    """Whether a program's tensors are in order. Raises `ValueError`."""
    names = [name for name, _ in tensors]
    if not names or names != sorted(set(names)):
        raise ValueError("tensors: a program's are listed once each, by name")
    if any(side < 1 for _, shape in tensors for side in shape):
        raise ValueError("tensors: a side has one value at least")
    if recipe.start is None or recipe.start.values != sum(math.prod(shape) for _, shape in tensors):
        raise ValueError("tensors: a program's have as many values as the recipe's `start` says")


def lay_out(recipe: Recipe, width: int) -> tuple[Tensor, ...]:
    """The tensors of the recipe's model over `width` features, by name. Raises `ValueError` for a model too large."""
    assert not isinstance(recipe.model, Program), "a program lays out its own"
    hidden = () if isinstance(recipe.model, Logistic) else recipe.model.hidden
    widths = (width, *hidden, max(1, len(recipe.classes)))
    tensors = []
    for index, (inputs, outputs) in enumerate(itertools.pairwise(widths)):
        tensors.append(Tensor(f"layers.{index}.bias", (outputs,)))
        tensors.append(Tensor(f"layers.{index}.weight", (outputs, inputs)))
    length = sum(tensor.length for tensor in tensors)
    if length > PARAMETERS_MAX:
        raise ValueError(f"model: has {length} parameters, at most {PARAMETERS_MAX} are allowed")
    return tuple(sorted(tensors, key=lambda tensor: tensor.name))


def prepare(recipe: Recipe, scaling: Scaling, tensors: Shapes | None = None) -> Preprocessing:
    """The preparation for a recipe under the members' common scaling. Raises `LearnerError` for a model too large.

    `tensors` are a program's: those in the file of its first parameters.
    """
    # The width is known before the tensors are; a form without checks answers it.
    numeric = {name: Standard(mean=mean, scale=scale) for name, (mean, scale) in scaling.numeric.items()}
    categories = dict(scaling.categories)
    if tensors is not None:
        # The proposer built the model before anybody counted: every declared category has a feature.
        categories = all_categories(recipe)
    else:
        draft = Preprocessing.model_construct(recipe=recipe, numeric=numeric, categories=categories)
        try:
            tensors = tuple((tensor.name, tensor.shape) for tensor in lay_out(recipe, draft.width))
        except ValueError as error:
            raise LearnerError(f"The recipe cannot be used: {error}.") from error
    try:
        return Preprocessing(version=1, recipe=recipe, numeric=numeric, categories=categories, tensors=tensors)
    except ValidationError as error:
        raise LearnerError(f"The first parameters do not fit the recipe: {describe_errors(error)}.") from error


def all_categories(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """What every column that is not of numbers may have."""
    return {column.name: categories_of(column) for column in recipe.columns if not isinstance(column, Numeric)}


def width_of(recipe: Recipe) -> int:
    """Features per row where every declared category has one."""
    return Preprocessing.model_construct(recipe=recipe, categories=all_categories(recipe)).width


@lru_cache(maxsize=4)
def pooled_layers(preparation: bytes) -> tuple[NormLayer, ...]:
    """The layers whose running statistics the job pools. Raises `LearnerError`."""
    plan = read_preprocessing(preparation)
    if not plan.recipe.pools_statistics:
        return ()
    lengths = {tensor.name: tensor.length for tensor in plan.layout}
    offsets = dict(zip(lengths, itertools.accumulate(lengths.values(), initial=0), strict=False))
    layers = []
    for name, channels in lengths.items():
        prefix = name.removesuffix(f"running_var{VARIANCE_SUFFIX}")
        mean = f"{prefix}running_mean{BUFFER_SUFFIX}"
        if prefix != name and lengths.get(mean) == channels:
            layers.append(NormLayer(offsets[mean], offsets[name], channels))
    if sum(layer.channels for layer in layers) > POOLED_CHANNELS_MAX:
        raise LearnerError(f"The model's BatchNorm layers have more than {POOLED_CHANNELS_MAX:,} channels: use fewer.")
    return tuple(layers)


def write_preprocessing(preparation: Preprocessing) -> bytes:
    """Its canonical JSON."""
    return canonical_json(preparation.model_dump())


def read_preprocessing(data: bytes) -> Preprocessing:
    """The preparation in `data`. Raises `LearnerError` for anything but its canonical form."""
    if len(data) > PREPROCESSING_BYTES_MAX:
        raise LearnerError(f"The preparation has {len(data)} bytes; at most {PREPROCESSING_BYTES_MAX} are allowed.")
    try:
        preparation = Preprocessing.model_validate_json(data)
    except ValidationError as error:
        raise LearnerError(f"The preparation cannot be used: {describe_errors(error)}.") from error
    if write_preprocessing(preparation) != data:
        raise LearnerError("The preparation is not in canonical form.")
    return preparation
