"""The encoding of a forest, which docs/internals/tree-models.md specifies.

Nodes are stored in level order, so the children of the k-th split are nodes 2k + 1 and 2k + 2, and no encoding can
share a node. Each forest has exactly one encoding. Decoding treats its input as untrusted, and validates all trees at
once.
"""

import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import Annotated, Any, Final

import numpy as np
from numpy.typing import NDArray
from pydantic import Field, ValidationError

from node.base.buffers.views import Buffer
from node.base.errors import describe_errors
from node.base.ml.ports import LearnerError
from node.learning.spec.columns import CATEGORIES_MAX, CLASSES_MIN, PART_SIZES, Categorical, Date, DatePart, Numeric
from node.learning.spec.families import ESTIMATORS_MAX
from node.learning.spec.fields import StrictModel, Text
from node.learning.spec.forest import LEAF, Feature, Forest, Objective, Tree
from node.learning.spec.open_categories import ADDED_PER_JOB_MAX
from node.learning.spec.preprocessing import PREPROCESSING_BYTES_MAX, Preprocessing
from node.learning.spec.recipe import COLUMNS_MAX, Recipe, canonical_json
from node.learning.spec.trees import DEPTH_MAX

FOREST_BYTES_MAX: Final = 256 << 20
CACHED_BYTES_MAX: Final = 8 << 20
"""The last two forests of up to this size stay decoded, because each prediction opens its model again."""
TREES_MAX: Final = 2**18
SET_MEMBERS_MAX: Final = 2**26
"""Limit on the categories that go right, over all splits. Each takes one bit when encoded, but 8 bytes in memory."""
FLOAT32_MAX: Final = float(np.finfo(np.float32).max)

_MAGIC: Final = b"LPTF"
_VERSION: Final = 1
_PREFIX: Final = struct.Struct("<4sHI")
"""The magic, the version and the length of the header."""
_TREE_PREFIX: Final = struct.Struct("<HI")
"""The number of splits, and the length of all category bitmaps."""
_NODE_TYPES: Final = ("<i2", "<f4", "<f4")
"""The feature, value and cover of each node."""
_SPLIT_TYPES: Final = ("<u2", "<f4", "<f4")
"""The rule, threshold and gain of each split."""
_ITEM_BYTES: Final = (2, 4, 4, 2, 4, 4, 1)
_CATEGORIES: Final = np.arange(CATEGORIES_MAX + ADDED_PER_JOB_MAX).astype(object)
"""Every category index as a Python integer, which the decoded sets share."""

_Losses = Annotated[tuple[Annotated[float, Field(ge=0)], ...], Field(max_length=ESTIMATORS_MAX + 1)]


class _Feature(StrictModel):
    column: Text
    part: DatePart | None = None
    categories: Annotated[tuple[str, ...], Field(max_length=len(_CATEGORIES))] | None = None


class _Header(StrictModel):
    objective: Objective
    features: tuple[_Feature, ...] = Field(min_length=1, max_length=COLUMNS_MAX * len(PART_SIZES))
    base: tuple[Annotated[float, Field(ge=-FLOAT32_MAX, le=FLOAT32_MAX)], ...] = Field(
        min_length=1, max_length=CATEGORIES_MAX
    )
    trees: int = Field(ge=0, le=TREES_MAX)
    training_loss: _Losses
    validation_loss: _Losses
    inherited: int = Field(ge=0)


def encode_forest(forest: Forest) -> bytes:
    """Encode a forest. `write_model` validates the result."""
    header = _encode_header(forest)
    return b"".join([_PREFIX.pack(_MAGIC, _VERSION, len(header)), header, *map(encode_tree, forest.trees)])


def encode_tree(tree: Tree) -> bytes:
    """Encode one tree, with its nodes in level order. `decode_trees` reads any concatenation of these."""
    left, order = tree.left.tolist(), [0]
    for node in order:
        if left[node] != LEAF:
            assert left[node] > node, "children come after their parent"
            order += (left[node], left[node] + 1)
    splits = [node for node in order if left[node] != LEAF]
    bitmaps = {node: _bitmap(tree.right_categories[node]) for node in splits if node in tree.right_categories}
    sizes = np.array([len(bitmaps[node]) + 1 if node in bitmaps else 0 for node in splits], np.int64)
    arrays = (
        *(tree.feature[order], tree.value[order], tree.cover[order]),
        2 * sizes + tree.default_left[splits],
        np.where(sizes, 0, tree.threshold[splits]),
        # A gain is in the label's squared units, which can exceed float32.
        np.minimum(tree.gain[splits], FLOAT32_MAX),
    )
    sets = b"".join(bitmaps.values())
    parts = (np.asarray(array, kind).tobytes() for array, kind in zip(arrays, _NODE_TYPES + _SPLIT_TYPES, strict=True))
    return b"".join([_TREE_PREFIX.pack(len(splits), len(sets)), *parts, sets])


def decode_forest(content: Buffer) -> Forest:
    """Decode an untrusted forest. Raises `LearnerError` unless it is valid and canonical."""
    _require(len(content) <= FOREST_BYTES_MAX, f"it has more than {FOREST_BYTES_MAX} bytes")
    decode = _decode_cached if len(content) <= CACHED_BYTES_MAX else _decode
    return decode(bytes(content))


@lru_cache(maxsize=2)
def _decode_cached(data: bytes) -> Forest:
    return _decode(data)


def _decode(data: bytes) -> Forest:
    _require(len(data) >= _PREFIX.size and data.startswith(_MAGIC), "it does not start with the format's signature")
    _, version, header_bytes = _PREFIX.unpack_from(data)
    if version != _VERSION:
        raise LearnerError(
            f"The trees have format version {version}, but only {_VERSION} is supported: upgrade Lepton."
        )
    _require(header_bytes <= PREPROCESSING_BYTES_MAX, "its header is too long")
    end = _PREFIX.size + header_bytes
    _require(end <= len(data), "it is truncated")
    try:
        header = _Header.model_validate_json(data[_PREFIX.size : end])
    except ValidationError as error:
        raise LearnerError(f"Invalid tree model: {describe_errors(error)}.") from error
    features = tuple(Feature(feature.column, feature.part, feature.categories) for feature in header.features)
    trees = decode_trees(memoryview(data)[end:], features)
    forest = Forest(
        header.objective, features, header.base, trees, header.training_loss, header.validation_loss, header.inherited
    )
    _require(len(trees) == header.trees, f"it has {len(trees)} trees, but its header says {header.trees}")
    _require(_encode_header(forest) == data[_PREFIX.size : end], "its header is not canonical")
    outputs = len(forest.base)
    is_multi_class = forest.objective == "multi:softprob"
    _require(outputs > CLASSES_MIN if is_multi_class else outputs == 1, "its outputs do not match its objective")
    _require(len(trees) % outputs == 0, "its last boosting round is incomplete")
    _require(forest.inherited <= forest.rounds, "it inherits more boosting rounds than it has")
    _require(len(forest.validation_loss) in (0, len(forest.training_loss)), "its loss curves differ in length")
    return forest


def decode_trees(data: bytes | memoryview, features: Sequence[Feature] | None = None) -> tuple[Tree, ...]:
    """Decode a concatenation of untrusted trees, whose arrays are read-only. Raises `LearnerError`.

    With `features`, it also validates each split's feature and categories.
    """
    counts, sections = _split_sections(memoryview(data))
    feature, value, cover, rule, threshold, gain = (
        np.frombuffer(section, kind) for section, kind in zip(sections, _NODE_TYPES + _SPLIT_TYPES, strict=False)
    )
    _require(all(np.isfinite(array).all() for array in (value, cover, threshold, gain)), "a value is NaN or infinite")
    _require((cover >= 0).all() and (gain >= 0).all(), "a cover or a gain is negative")
    _require((feature >= LEAF).all(), "a split has an unknown feature")
    splits = np.flatnonzero(feature != LEAF)
    bounds = np.concatenate([[0], np.cumsum(2 * counts + 1)])
    owner, left = _link(splits, counts, bounds)
    _require(not threshold.view("<u4")[rule > 1].any(), "a categorical split has a threshold")
    sets = _decode_sets(sections[-1], rule)
    if features is not None:
        _check_splits(features, feature[splits], sets)
    right_categories: list[dict[int, tuple[int, ...]]] = [{} for _ in counts]
    owners = owner[rule > 1]
    nodes = splits[rule > 1] - bounds[owners]
    for tree, node, categories in zip(owners.tolist(), nodes.tolist(), sets.values(), strict=True):
        right_categories[tree][node] = categories

    def per_tree(values: NDArray[Any], kind: type, at_leaves: int | None = None) -> list[NDArray[Any]]:
        array: NDArray[Any] = np.full(len(feature), at_leaves or 0, kind)
        array[slice(None) if at_leaves is None else splits] = values
        array.flags.writeable = False
        return [array[start:stop] for start, stop in zip(bounds[:-1].tolist(), bounds[1:].tolist(), strict=True)]

    return tuple(
        map(
            Tree,
            per_tree(feature, np.int32),
            per_tree(left, np.int32, LEAF),
            per_tree(threshold, np.float32, 0),
            per_tree(rule & 1, np.bool_, 0),
            per_tree(value, np.float32),
            per_tree(gain, np.float32, 0),
            per_tree(cover, np.float32),
            right_categories,
            strict=True,
        )
    )


def forest_of(preprocessing: Preprocessing, parameters: Buffer) -> Forest:
    """Decode a forest. Raises `LearnerError` unless it has the recipe's objective, features and constraints."""
    forest, recipe = decode_forest(parameters), preprocessing.recipe
    _require((forest.objective, len(forest.base)) == _outputs_of(recipe), "its objective does not match the label")
    inputs = [
        (column, part) for column in recipe.inputs for part in (column.parts if isinstance(column, Date) else (None,))
    ]
    _require(
        [(feature.column, feature.part, feature.categories is not None) for feature in forest.features]
        == [(column.name, part, isinstance(column, Categorical)) for column, part in inputs],
        "its features do not match the recipe's columns",
    )
    for feature, (column, _) in zip(forest.features, inputs, strict=True):
        if isinstance(column, Categorical) and feature.categories:
            known = {*column.categories, *preprocessing.categories[column.name]}
            is_valid = len(known.intersection(feature.categories)) == len(feature.categories)
            _require(is_valid, f"column {column.name} has unknown or repeated categories")
    if constraints := recipe.constraints:
        directions = [constraints.get(feature.column, 0) for feature in forest.features]
        _require(all(_is_monotone(tree, directions) for tree in forest.trees), "it breaks its monotone constraints")
    return forest


def _is_monotone(tree: Tree, directions: Sequence[int]) -> bool:
    """Whether every split on a constrained feature has all leaves of one side below all leaves of the other."""
    feature, left, lowest, highest = (array.tolist() for array in (tree.feature, tree.left, tree.value, tree.value))
    for node in reversed(range(len(left))):
        if left[node] == LEAF:
            continue
        direction, children = directions[feature[node]], (left[node], left[node] + 1)
        low, high = children[::-1] if direction < 0 else children
        if direction and highest[low] > lowest[high]:
            return False
        lowest[node], highest[node] = min(lowest[low], lowest[high]), max(highest[low], highest[high])
    return True


def _outputs_of(recipe: Recipe) -> tuple[Objective, int] | None:
    if len(recipe.classes) > CLASSES_MIN:
        return "multi:softprob", len(recipe.classes)
    if recipe.is_classification:
        return "binary:logistic", 1
    return ("reg:squarederror", 1) if isinstance(recipe.label, Numeric) else None


def _encode_header(forest: Forest) -> bytes:
    features = [
        {"column": feature.column, "part": feature.part, "categories": feature.categories}
        for feature in forest.features
    ]
    header = {
        "objective": forest.objective,
        "features": [{key: value for key, value in fields.items() if value is not None} for fields in features],
        "base": np.array(forest.base, np.float32).tolist(),
        "trees": len(forest.trees),
        "training_loss": list(map(float, forest.training_loss)),
        "validation_loss": list(map(float, forest.validation_loss)),
        "inherited": forest.inherited,
    }
    return canonical_json(header)


def _bitmap(categories: Sequence[int]) -> bytes:
    bits = sum(1 << int(category) for category in categories)
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def _split_sections(data: memoryview) -> tuple[NDArray[np.int64], list[bytes]]:
    """Return each tree's number of splits, and each of the seven sections concatenated over all trees."""
    counts: list[int] = []
    sections = [bytearray() for _ in _ITEM_BYTES]
    at = 0
    while at < len(data):
        _require(at + _TREE_PREFIX.size <= len(data), "it is truncated")
        _require(len(counts) < TREES_MAX, "it has too many trees")
        splits, set_bytes = _TREE_PREFIX.unpack_from(data, at)
        at += _TREE_PREFIX.size
        items = (2 * splits + 1,) * len(_NODE_TYPES) + (splits,) * len(_SPLIT_TYPES) + (set_bytes,)
        for section, count, size in zip(sections, items, _ITEM_BYTES, strict=True):
            section += data[at : at + count * size]
            at += count * size
        _require(at <= len(data), "it is truncated")
        rules = struct.unpack_from(f"<{splits}H", data, at - set_bytes - sum(_ITEM_BYTES[3:6]) * splits)
        _require(sum(rule // 2 - 1 for rule in rules if rule > 1) == set_bytes, "its category sets have a wrong length")
        counts.append(splits)
    return np.array(counts, np.int64), list(map(bytes, sections))


def _link(
    splits: NDArray[np.intp], counts: NDArray[np.int64], bounds: NDArray[np.int64]
) -> tuple[NDArray[np.intp], NDArray[np.int64]]:
    """Return each split's tree and left child. Raises `LearnerError` unless the nodes form trees of a valid depth."""
    first = np.searchsorted(splits, bounds)
    _require(np.array_equal(np.diff(first), counts), "a tree has a wrong number of leaves")
    owner = np.repeat(np.arange(len(counts)), counts)
    node = splits - bounds[owner]
    left = 2 * (np.arange(len(splits)) - first[owner]) + 1
    _require((left > node).all(), "a tree has a cycle or an unreachable node")
    # In level order, the last node is among the deepest. Climb from there.
    ancestor = 2 * counts
    for _ in range(DEPTH_MAX):
        below = np.flatnonzero(ancestor)
        ancestor[below] = node[first[below] + (ancestor[below] - 1) // 2]
    _require(not ancestor.any(), f"a tree is deeper than {DEPTH_MAX} levels")
    return owner, left


def _decode_sets(data: bytes, rule: NDArray[np.uint16]) -> dict[int, tuple[int, ...]]:
    """Return the categories that go right, by the index of the split."""
    _require(int.from_bytes(data).bit_count() <= SET_MEMBERS_MAX, "its splits list too many categories")
    splits = np.flatnonzero(rule > 1)
    sizes = rule[splits] // 2 - 1
    _require((sizes <= len(_CATEGORIES) // 8).all(), "a split has an unknown category")
    decoded: dict[bytes, tuple[int, ...]] = {}
    sets, at = {}, 0
    for split, size in zip(splits.tolist(), sizes.tolist(), strict=True):
        bitmap, at = data[at : at + size], at + size
        if bitmap not in decoded:
            _require(not bitmap.endswith(b"\0"), "a category set is not canonical")
            bits = np.unpackbits(np.frombuffer(bitmap, np.uint8), bitorder="little")
            decoded[bitmap] = tuple(_CATEGORIES[bits.nonzero()].tolist())
        sets[split] = decoded[bitmap]
    return sets


def _check_splits(features: Sequence[Feature], tested: NDArray[np.int16], sets: dict[int, tuple[int, ...]]) -> None:
    _require((tested < len(features)).all(), "a split has an unknown feature")
    sizes = np.array([-1 if feature.categories is None else len(feature.categories) for feature in features])[tested]
    categorical = np.flatnonzero(sizes >= 0)
    _require(categorical.tolist() == list(sets), "a split does not match the type of its feature")
    needed = [categories[-1] + 1 if categories else 0 for categories in sets.values()]
    _require((sizes[categorical] >= needed).all(), "a split has an unknown category")


def _require(condition: bool | np.bool_, reason: str) -> None:
    if not condition:
        raise LearnerError(f"Invalid tree model: {reason}.")
