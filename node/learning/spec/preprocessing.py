"""The preprocessing that a job's participants share: the recipe (training config), scaling and tensor layout.

Every participant derives the same canonical JSON, byte for byte, and the model file stores it. `data.features` applies
it to rows.
"""

import itertools
import math
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Final, Literal, Self

from pydantic import Field, ValidationError, model_validator

from node.base.errors import describe_errors
from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX, NormLayer
from node.base.ml.ports import LearnerError
from node.learning.spec.columns import PART_SIZES, Categorical, Column, Date, Numeric
from node.learning.spec.fields import DIMENSIONS_MAX, VALUE_MAX, Sha256, Shapes, StrictModel
from node.learning.spec.models import Program
from node.learning.spec.open_categories import are_valid_additions
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.settings import BATCHNORM_PROGRESS_VERSION, LEARNING_RATE_MAX, PARAMETERS_MAX
from node.learning.spec.statistics import Scaling, categories_of
from node.learning.spec.sums import Totals

PREPROCESSING_BYTES_MAX: Final = 4 * 1024 * 1024
POOLED_CHANNELS_MAX: Final = 2**20
"""Limit across all BatchNorm layers. ResNet-50 has 26,560 channels."""


@dataclass(frozen=True, slots=True)
class Tensor:
    """A tensor's name and shape. The flat parameter vector holds tensors sorted by name, each in row-major order."""

    name: str
    shape: tuple[int, ...]

    @property
    def length(self) -> int:
        """Number of elements."""
        return math.prod(self.shape)


class Standardization(StrictModel):
    """Standardization of a numeric column: (x - mean) / scale."""

    mean: Annotated[float, Field(ge=-2 * VALUE_MAX, le=2 * VALUE_MAX)]
    scale: Annotated[float, Field(gt=0, le=4 * VALUE_MAX)]


class Preprocessing(StrictModel):
    """Maps raw rows to model inputs, and the flat parameter vector to tensors."""

    version: Literal[1]
    recipe: Recipe
    numeric: dict[str, Standardization]
    categories: dict[str, tuple[str, ...]]
    """The features of each categorical or boolean column: declared categories in recipe order, then added ones."""
    tensors: Shapes
    """Empty for trees, whose parameters are an encoded `Forest`."""
    epsilon_excludes_starting_model: bool = False
    """Tells readers of a private job's model file that the guarantee says nothing about the model it started from."""
    fine_tuned_from: Sha256 | None = None
    """Set if one member fine-tuned the model locally: the digest of the model that the network agreed on."""
    sums: Totals | None = None
    """The totals of a training script's sums. None if it has none, and in a dry run."""
    learning_rate: Annotated[float, Field(gt=0, le=LEARNING_RATE_MAX)] | None = None
    """Set if a private job raised its recipe's rate when it started. See `private_rate`."""

    added = ("fine_tuned_from", "epsilon_excludes_starting_model", "sums", "learning_rate")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.epsilon_excludes_starting_model != self.recipe.is_private_with_start:
            raise ValueError("epsilon_excludes_starting_model: must be true exactly for private jobs with a `start`")
        if self.sums is not None and not self.sums.match(self.recipe.sums):
            raise ValueError("sums: must match the names, sizes and types in the recipe")
        if set(self.numeric) != {column.name for column in self.recipe.numeric}:
            raise ValueError("numeric: must match the recipe's numeric columns")
        declared = all_categories(self.recipe)
        if set(self.categories) != set(declared):
            raise ValueError("categories: must match the recipe's categorical and boolean columns")
        opened = {column.name: column for column in self.recipe.inputs if column.kind == "categorical" and column.open}
        for name, selected in self.categories.items():
            listed = tuple(category for category in declared[name] if category in selected)
            added = selected[len(listed) :] if name in opened else ()
            if added and not are_valid_additions(opened[name], added):
                raise ValueError(f"categories.{name}: the added categories must be valid, unique and sorted")
            if selected != (*listed, *added):
                raise ValueError(f"categories.{name}: must be a subset of the recipe's categories, in the same order")
        if isinstance(self.recipe.model, Program):
            _check_tensors(self.recipe, self.tensors)
            return self
        layout = layout_of(self.recipe, self.width)
        if self.tensors != tuple((tensor.name, tensor.shape) for tensor in layout):
            raise ValueError("tensors: must match the layout of the recipe's model")
        return self

    @property
    def label_scaling(self) -> Standardization:
        """The distribution of a numeric label. In a forecast with an anchor, its own entry describes its changes."""
        anchor = self.recipe.anchor
        return self.numeric[self.recipe.label_name if anchor is None else anchor.name]

    @property
    def width(self) -> int:
        """Number of features per row."""
        return sum(map(self._width_of, self.recipe.inputs))

    @property
    def numeric_features(self) -> list[int]:
        """The index of each numeric column's value among the features."""
        columns = self.recipe.inputs
        starts = itertools.accumulate(map(self._width_of, columns), initial=0)
        return [start for column, start in zip(columns, starts, strict=False) if isinstance(column, Numeric)]

    def _width_of(self, column: Column) -> int:
        if isinstance(column, Date):
            return sum(PART_SIZES[part] for part in column.parts) + column.indicate_missing
        return (len(self.categories[column.name]) if isinstance(column, Categorical) else 1) + column.indicate_missing

    @property
    def layout(self) -> tuple[Tensor, ...]:
        """The tensors in the order of the flat vector."""
        return tuple(Tensor(name, shape) for name, shape in self.tensors)

    @property
    def length(self) -> int:
        """Number of float32 values in the flat vector."""
        return sum(tensor.length for tensor in self.layout)


def _check_tensors(recipe: Recipe, tensors: Shapes) -> None:
    """Validate a program's tensor list. Raises `ValueError`."""
    names = [name for name, _ in tensors]
    if not names or names != sorted(set(names)):
        raise ValueError("tensors: must be non-empty, unique and sorted by name")
    if any(len(shape) > DIMENSIONS_MAX for _, shape in tensors):
        raise ValueError(f"tensors: may have at most {DIMENSIONS_MAX} dimensions")
    if any(size < 1 for _, shape in tensors for size in shape):
        raise ValueError("tensors: every dimension must be at least 1")
    if recipe.start is None or recipe.start.values != sum(math.prod(shape) for _, shape in tensors):
        raise ValueError("tensors: the total size must equal `start.values` in the recipe")


def layout_of(recipe: Recipe, width: int) -> tuple[Tensor, ...]:
    """Return a built-in model's tensors, sorted by name. Raises `ValueError` if the model is too large."""
    tensors = _layers_of(recipe, width)
    length = sum(tensor.length for tensor in tensors)
    if length > PARAMETERS_MAX:
        raise ValueError(f"model: has {length} parameters, at most {PARAMETERS_MAX} are allowed")
    return tuple(sorted(tensors, key=lambda tensor: tensor.name))


def declared_length(recipe: Recipe) -> int:
    """Return the model's number of values if every declared category gets a feature and members add none."""
    if recipe.start is not None:
        return recipe.start.values
    if isinstance(recipe.model, Program):
        # Without a start file, such a job cannot be prepared.
        return 0
    return sum(tensor.length for tensor in _layers_of(recipe, width_of(recipe)))


def _layers_of(recipe: Recipe, width: int) -> list[Tensor]:
    assert not isinstance(recipe.model, Program), "a program defines its own layout"
    encoded = recipe.bin_features * sum(isinstance(column, Numeric) for column in recipe.inputs)
    return [Tensor(name, shape) for name, shape in recipe.model.shapes(width + encoded, max(1, len(recipe.classes)))]


def prepare(recipe: Recipe, scaling: Scaling, tensors: Shapes | None = None) -> Preprocessing:
    """Build the preprocessing from a recipe and the shared scaling.

    For a program, pass the `tensors` of its start file. Raises `LearnerError` if they don't match the recipe, or if the
    model is too large.
    """
    numeric = {name: Standardization(mean=mean, scale=scale) for name, (mean, scale) in scaling.numeric.items()}
    if recipe.has_raw_targets:
        numeric[recipe.label_name] = Standardization(mean=0.0, scale=1.0)
    categories = dict(scaling.categories)
    if tensors is not None:
        # The proposer built the model before any statistics existed, so every declared category has a feature.
        categories = all_categories(recipe)
    else:
        # The layout depends on the width, so compute that from an unvalidated instance.
        draft = Preprocessing.model_construct(recipe=recipe, numeric=numeric, categories=categories)
        try:
            tensors = tuple((tensor.name, tensor.shape) for tensor in layout_of(recipe, draft.width))
        except ValueError as error:
            raise LearnerError(f"Invalid recipe: {error}.") from error
    try:
        return Preprocessing(
            version=1,
            recipe=recipe,
            numeric=numeric,
            categories=categories,
            tensors=tensors,
            epsilon_excludes_starting_model=recipe.is_private_with_start,
        )
    except ValidationError as error:
        raise LearnerError(f"The initial parameters do not match the recipe: {describe_errors(error)}.") from error


def all_categories(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """Return the declared categories of each categorical and boolean column."""
    return {column.name: categories_of(column) for column in recipe.discrete}


def width_of(recipe: Recipe) -> int:
    """Return the number of features per row if every declared category gets one."""
    return Preprocessing.model_construct(recipe=recipe, categories=all_categories(recipe)).width


@lru_cache(maxsize=4)
def pooled_layers(preprocessing_json: bytes) -> tuple[NormLayer, ...]:
    """Return the BatchNorm layers whose running statistics are pooled. Raises `LearnerError`."""
    return tuple(named_pooled_layers(read_preprocessing(preprocessing_json)).values())


def named_pooled_layers(preprocessing: Preprocessing) -> dict[str, NormLayer]:
    """Return `pooled_layers` by the names of their running means. Raises `LearnerError`."""
    if not preprocessing.recipe.pools_statistics:
        return {}
    lengths = {tensor.name: tensor.length for tensor in preprocessing.layout}
    offsets = dict(zip(lengths, itertools.accumulate(lengths.values(), initial=0), strict=False))
    layers = {}
    for name, channels in lengths.items():
        prefix = name.removesuffix(f"running_var{VARIANCE_SUFFIX}")
        mean = f"{prefix}running_mean{BUFFER_SUFFIX}"
        if prefix != name and lengths.get(mean) == channels:
            layers[f"{prefix}running_mean"] = NormLayer(offsets[mean], offsets[name], channels)
    if sum(layer.channels for layer in layers.values()) > POOLED_CHANNELS_MAX:
        raise LearnerError(f"The model's BatchNorm layers have more than {POOLED_CHANNELS_MAX:,} channels: use fewer.")
    return layers


def pools_progress(preprocessing_json: bytes) -> bool:
    """Whether updates say how far the pooled layers have moved. Raises `LearnerError`."""
    start = read_preprocessing(preprocessing_json).recipe.start
    return start is not None and start.version >= BATCHNORM_PROGRESS_VERSION


def write_preprocessing(preprocessing: Preprocessing) -> bytes:
    """Encode the preprocessing as canonical JSON."""
    return canonical_json(preprocessing.model_dump())


@lru_cache(maxsize=4)
def read_preprocessing(data: bytes) -> Preprocessing:
    """Decode the preprocessing, which callers share. Raises `LearnerError` if it is invalid or not canonical."""
    if len(data) > PREPROCESSING_BYTES_MAX:
        raise LearnerError(f"The preprocessing has {len(data)} bytes; at most {PREPROCESSING_BYTES_MAX} are allowed.")
    try:
        preprocessing = Preprocessing.model_validate_json(data)
    except ValidationError as error:
        raise LearnerError(f"Invalid preprocessing: {describe_errors(error)}.") from error
    if write_preprocessing(preprocessing) != data:
        raise LearnerError("The preprocessing is not canonical JSON.")
    return preprocessing
