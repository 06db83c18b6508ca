"""Adapts a draft to gradient-boosted trees, which accept many categories."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from node.app.authoring.drafts import templates
from node.app.authoring.drafts.columns import Input, most_common
from node.app.authoring.drafts.settings import Settings
from node.app.authoring.drafts.text import column_fields
from node.base.toml_text import one_line, to_toml
from node.learning.spec.columns import CLASSES_MIN
from node.learning.spec.forest_codec import TREES_MAX
from node.learning.spec.job import JobSpec
from node.learning.spec.trees import WORDS_MAX, Trees
from node.learning.trees.boosting import length_bound
from node.learning.trees.layout import CATEGORIES_MAX
from node.learning.trees.objectives import outputs_of

PATIENCE: Final = 20
"""The validation loss can stall for 10 rounds and then fall again. See docs/internals/benchmarks.md."""
UNSAMPLED_COLUMNS_MAX: Final = 8
"""Up to this many columns, each tree gets all. Half of so few would rarely hold all columns of an interaction."""
SAMPLED_FEATURES_MIN: Final = 16
"""A draft whose histograms are too long halves `colsample_bytree` until a tree has at most this many features."""


def tree_settings(label: Input, inputs: Sequence[Input]) -> Settings:
    """The default settings, or smaller ones that fit, with those that are worth tuning written out."""
    defaults = _fitting_model(label, inputs)
    weights = ""
    if label.kind == "boolean":
        weights = templates.POSITIVE_WEIGHT
    elif label.kind == "categorical":
        weights = templates.CLASS_WEIGHTS.format(name=one_line(to_toml((*label.categories, *label.rare)[-1])))
    sections = templates.TREES.format_map(defaults.model_dump()) + weights
    # Without such a column, both versions grow the same trees.
    if any(column.open or len(column.categories) > CATEGORIES_MAX for column in inputs):
        sections += templates.SHARED_PLACES
    patience = templates.TREE_PATIENCE.format(rounds=PATIENCE)
    return Settings(defaults.n_estimators, patience, sections, templates.TREE_PROTECTIONS)


def tree_inputs(inputs: Sequence[Input]) -> tuple[Input, ...]:
    """The columns with as many common categories as trees can hold."""
    return tuple(most_common(column, CATEGORIES_MAX) for column in inputs)


def drafted_colsample(columns: int) -> float:
    """A draft's `colsample_bytree`, unless its histograms would be too long."""
    return 1.0 if columns <= UNSAMPLED_COLUMNS_MAX else Trees(kind="trees").colsample_bytree


def _fitting_model(label: Input, inputs: Sequence[Input]) -> Trees:
    """The first of `_models` whose trees and histograms are within the limits, which grow with the classes."""
    if not inputs or (label.kind == "categorical" and len(label.categories) < CLASSES_MIN):
        return Trees(kind="trees")  # The draft is invalid until it is edited.
    fields = {
        "label": label.name if label.kind == "boolean" else column_fields(replace(label, open=False)),
        "columns": list(map(column_fields, inputs)),
        "model": {"kind": "trees"},
        "seed": 0,
    }
    recipe = JobSpec.from_json(fields).recipe
    rounds = min(Trees(kind="trees").n_estimators, TREES_MAX // outputs_of(recipe))
    for model in _models(rounds, len(inputs)):
        if length_bound(recipe.model_copy(update={"model": model})) <= WORDS_MAX:
            return model
    raise AssertionError("a stump of few features always fits")


def _models(rounds: int, features: int) -> Iterator[Trees]:
    """Ever smaller trees: first with fewer features, which costs less accuracy than depth."""
    model = Trees(kind="trees", n_estimators=rounds)
    yield model.model_copy(update={"colsample_bytree": drafted_colsample(features)})
    yield model
    while model.colsample_bytree * features > SAMPLED_FEATURES_MIN:
        model = model.model_copy(update={"colsample_bytree": model.colsample_bytree / 2})
        yield model
    for depth in reversed(range(1, model.max_depth)):
        yield model.model_copy(update={"max_depth": depth})
