"""Exports a forest in XGBoost's JSON model format. `feature_table` builds the model's input from raw rows."""

import itertools
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.base.buffers.views import Buffer
from node.base.time_zones import NO_ZONE, UTC
from node.learning.export.feature_table import (
    BASE_MARGIN,
    FORECAST_SCALE,
    FORECAST_START,
    ExportedFeature,
    exported_features,
)
from node.learning.spec.columns import zones_of
from node.learning.spec.forest import LEAF, Forest, Tree
from node.learning.spec.history_text import describe_bounds, history_definitions
from node.learning.spec.modelfile import open_forest
from node.learning.spec.recipe import Recipe

FORMAT_VERSION: Final = (3, 1, 0)
"""The first version that stores the names of categories. Version 2.1 reads the rest."""
ATTRIBUTE: Final = "lepton"
"""The attribute that describes the label and how to compute each feature."""
CONSTRAINTS_ATTRIBUTE: Final = "monotone_constraints"
"""The attribute with the value of XGBoost's parameter, because the format has no place for training parameters."""
_NO_PARENT: Final = 2**31 - 1
_LOG_ODDS_MAX: Final = 12.0
"""XGBoost limits a base probability to between 1e-6 and 1 - 1e-6."""
_PART_VALUES: Final = {
    "month": "the month in {zone}, from 0 for January",
    "weekday": "the weekday in {zone}, from 0 for Monday",
    "hour": "the hour in {zone}, from 0 to 23",
}
_KIND_VALUES: Final = {
    "numeric": "the number as float32, or NaN if it is in `missing`",
    "boolean": "1 for true, 0 for false",
    "categorical": "the entry in `categories`, ignoring case and extra spaces, or NaN if it has none",
}


def write_xgboost(file: Buffer) -> bytes:
    """Convert a tree model's file to an XGBoost model. Raises `LearnerError`."""
    preprocessing, forest = open_forest(file)
    assert forest is not None, "the caller checks the kind of model"
    features, outputs = exported_features(preprocessing.recipe, forest), len(forest.base)
    base_score, trees = _with_one_base_score(forest)
    classes = str(outputs if outputs > 1 else 0)
    is_regression = forest.objective == "reg:squarederror"
    model = {
        "cats": _category_names(features),
        "gbtree_model_param": {"num_parallel_tree": "1", "num_trees": str(len(trees))},
        "iteration_indptr": list(range(0, len(trees) + 1, outputs)),
        "tree_info": [index % outputs for index in range(len(trees))],
        "trees": [_tree(index, _without_empty_sets(tree, features), len(features)) for index, tree in enumerate(trees)],
    }
    settings = (
        {"softmax_multiclass_param": {"num_class": classes}}
        if outputs > 1
        else {"reg_loss_param": {"scale_pos_weight": "1"}}
    )
    constraints = preprocessing.recipe.constraints
    directions = ",".join(str(constraints.get(feature.column.name, 0)) for feature in features)
    learner = {
        "attributes": {
            **({CONSTRAINTS_ATTRIBUTE: f"({directions})"} if constraints else {}),
            ATTRIBUTE: _json(_description(preprocessing.recipe, features)),
            "scikit_learn": _json({"_estimator_type": "regressor" if is_regression else "classifier"}),
        },
        "feature_names": [feature.name for feature in features],
        "feature_types": ["c" if feature.categories else "float" for feature in features],
        "gradient_booster": {"model": model, "name": "gbtree"},
        "learner_model_param": {
            "base_score": str(base_score),
            "boost_from_average": "0",
            "num_class": classes,
            "num_feature": str(len(features)),
            "num_target": "1",
        },
        "objective": {"name": forest.objective, **settings},
    }
    return _json({"learner": learner, "version": FORMAT_VERSION}).encode()


def _with_one_base_score(forest: Forest) -> tuple[np.float32, list[Tree]]:
    """Return `base_score`, and trees whose first round adds what it lacks of each output's initial margin.

    XGBoost 2.1 and SHAP read only one score for all classes, and a float32 probability near 1 is too coarse.
    """
    score = margin = np.float32(forest.base[0] if len(forest.base) == 1 else 0)
    if forest.objective == "binary:logistic":
        one = np.float32(1)
        score = one / (one + np.exp(-np.clip(margin, -_LOG_ODDS_MAX, _LOG_ODDS_MAX)))
        # In float32, as XGBoost computes it.
        margin = -np.log(one / score - one)
    # SHAP needs at least one round.
    trees = list(forest.trees) or [_single_leaf()] * len(forest.base)
    for output, base in enumerate(forest.base):
        trees[output] = replace(trees[output], value=trees[output].value + np.float32(base - float(margin)))
    return score, trees


def _single_leaf() -> Tree:
    leaf, zero = np.array([LEAF], np.int32), np.zeros(1, np.float32)
    return Tree(leaf, leaf, zero, np.zeros(1, np.bool_), zero, zero, np.ones(1, np.float32), {})


def _without_empty_sets(tree: Tree, features: Sequence[ExportedFeature]) -> Tree:
    """Mirror the splits that send every category left, because XGBoost cannot load an empty set.

    A feature without categories is exported as a number that is always missing, so its splits need no set.
    """
    order, default_left, sets = np.arange(len(tree.left)), tree.default_left.copy(), {}
    for node, members in tree.right_categories.items():
        if count := len(features[tree.feature[node]].categories):
            sets[node] = members or tuple(range(count))
        if count and not members:
            left = tree.left[node]
            order[[left, left + 1]], default_left[node] = (left + 1, left), not default_left[node]
    return Tree(
        tree.feature[order],
        tree.left[order],
        tree.threshold[order],
        default_left[order],
        tree.value[order],
        tree.gain[order],
        tree.cover[order],
        dict(sorted((int(order[node]), members) for node, members in sets.items())),
    )


def _tree(index: int, tree: Tree, features: int) -> dict[str, Any]:
    is_leaf, nodes = tree.left == LEAF, np.arange(len(tree.left))
    parents = np.full(len(nodes), _NO_PARENT)
    parents[tree.left[~is_leaf]] = parents[tree.left[~is_leaf] + 1] = nodes[~is_leaf]
    sizes = [len(members) for members in tree.right_categories.values()]
    return {
        "base_weights": _floats(tree.value),
        "categories": list(itertools.chain.from_iterable(tree.right_categories.values())),
        "categories_nodes": list(tree.right_categories),
        "categories_segments": [0, *itertools.accumulate(sizes)][:-1],
        "categories_sizes": sizes,
        "default_left": tree.default_left.astype(int).tolist(),
        "id": index,
        "left_children": tree.left.tolist(),
        "loss_changes": _floats(tree.gain),
        "parents": parents.tolist(),
        "right_children": np.where(is_leaf, LEAF, tree.left + 1).tolist(),
        "split_conditions": _floats(np.where(is_leaf, tree.value, tree.threshold)),
        "split_indices": np.where(is_leaf, 0, tree.feature).tolist(),
        "split_type": [int(node in tree.right_categories) for node in range(len(nodes))],
        "sum_hessian": _floats(tree.cover),
        "tree_param": {
            "num_deleted": "0",
            "num_feature": str(features),
            "num_nodes": str(len(nodes)),
            "size_leaf_vector": "1",
        },
    }


def _category_names(features: Sequence[ExportedFeature]) -> dict[str, Any]:
    """The names, as Arrow string arrays, with which XGBoost recodes a data frame's categories."""
    columns = [[name.encode() for name in feature.categories] for feature in features]
    if not any(columns):
        return {"enc": [], "feature_segments": [], "sorted_idx": []}
    return {
        "enc": [
            {"offsets": [0, *itertools.accumulate(map(len, names))] if names else [], "values": list(b"".join(names))}
            for names in columns
        ],
        "feature_segments": [0, *itertools.accumulate(map(len, columns))],
        "sorted_idx": [index for names in columns for index in sorted(range(len(names)), key=names.__getitem__)],
    }


def _description(recipe: Recipe, features: Sequence[ExportedFeature]) -> dict[str, Any]:
    described = []
    definitions = history_definitions(recipe)
    zones = {name: "local time" if zone == NO_ZONE else zone for name, zone in zones_of(recipe.columns).items()}
    for exported in features:
        column, part = exported.column, exported.feature.part
        entry: dict[str, Any] = {"name": exported.name, "column": column.name, "kind": part or column.kind}
        zone = zones.get(column.name, UTC)
        entry["value"] = _KIND_VALUES[column.kind] if part is None else _PART_VALUES[part].format(zone=zone)
        if column.kind == "boolean" and column.checkbox:
            entry["value"] = "1 for true or a mark, 0 for false or an empty cell"
        if column.kind == "numeric":
            entry["missing"] = column.missing
        if exported.feature.categories is not None:
            entry["categories"] = dict(zip(exported.feature.categories, exported.categories, strict=True))
        if column.name in definitions:
            entry["history"] = definitions[column.name]
        described.append(entry)
    classes = recipe.classes or (("0", "1") if recipe.is_classification else ())
    description = {"label": recipe.label_name, "classes": classes, "features": described}
    if recipe.naive is not None:
        description["forecast"] = f"{FORECAST_START} + {FORECAST_SCALE} * the prediction"
    elif recipe.anchor is not None:
        description[BASE_MARGIN] = f"{recipe.anchor.name}, or base_score if that is missing"
    if bounds := describe_bounds(recipe):
        description["bounds"] = bounds
    return description


def _floats(values: NDArray[np.float32]) -> list[float]:
    """The shortest decimals that round to these float32 values."""
    return [float(text) for text in values.astype(str).tolist()]


def _json(value: Any) -> str:
    # XGBoost's parser does not decode \u escapes.
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
