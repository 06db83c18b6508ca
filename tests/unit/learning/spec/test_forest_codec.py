"""The encoding of forests, and the validation of untrusted tree model files."""

import struct
from dataclasses import replace

import numpy as np
import pytest
import safetensors.numpy

from node.base.ml.ports import LearnerError
from node.learning.spec.forest import LEAF, Feature, Forest, Tree
from node.learning.spec.forest_codec import (
    FLOAT32_MAX,
    TREES_MAX,
    decode_forest,
    decode_trees,
    encode_forest,
    encode_tree,
)
from node.learning.spec.modelfile import open_forest, open_model, write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.trees import DEPTH_MAX
from node.learning.trees.prediction import margins, predictions
from node.learning.trees.summary import summarize
from tests.tools.forests import (
    LABELS,
    naive_margins,
    random_forest,
    random_matrix,
    random_model_file,
    tree_preprocessing,
    tree_recipe,
)

ARRAYS = ("feature", "left", "threshold", "default_left", "value", "gain", "cover")
PREPROCESSING = write_preprocessing(tree_preprocessing(tree_recipe()))
FOREST = random_forest()
CITY = 2


def tree_of(feature, left, sets=None, **arrays):
    count = len(feature)
    tree = Tree(
        np.array(feature, np.int32),
        np.array(left, np.int32),
        np.zeros(count, np.float32),
        np.zeros(count, np.bool_),
        np.arange(count, dtype=np.float32),
        np.zeros(count, np.float32),
        np.ones(count, np.float32),
        sets or {},
    )
    return replace(tree, **{name: np.array(values, getattr(tree, name).dtype) for name, values in arrays.items()})


def stump(feature=0, sets=None, **arrays):
    return tree_of([feature, LEAF, LEAF], [1, LEAF, LEAF], sets, **arrays)


def raw_tree(features, rules, thresholds=None, sets=b""):
    nodes, splits = len(features), len(rules)
    layout = f"<HI{nodes}h{2 * nodes}f{splits}H{2 * splits}f"
    values = [*features, *[1] * 2 * nodes, *rules, *(thresholds or [0] * splits), *[0] * splits]
    return struct.pack(layout, splits, len(sets), *values) + sets


def with_feature(index, **changes):
    features = list(FOREST.features)
    features[index] = replace(features[index], **changes)
    return {"features": tuple(features), "trees": ()}


def file_of(parameters):
    return safetensors.numpy.save({"forest": np.frombuffer(parameters, np.uint8)}, {"lepton": PREPROCESSING.decode()})


def test_the_encoding_is_as_documented():
    tree = stump(1, {0: (0, 9)}, default_left=[1, 0, 0], gain=[0.5, 0, 0], cover=[3, 1, 2])
    features = (Feature("d", "hour"), Feature("c", categories=tuple("abcdefghij")))
    header = (
        b'{"base":[0.5],"features":[{"column":"d","part":"hour"},{"categories":["a","b","c","d","e","f","g","h","i",'
        b'"j"],"column":"c"}],"inherited":0,"objective":"reg:squarederror","training_loss":[2.0,1.0],"trees":1,'
        b'"validation_loss":[]}'
    )
    body = struct.pack("<HI3h3f3fHff2B", 1, 2, 1, -1, -1, 0, 1, 2, 3, 1, 2, 7, 0, 0.5, 1, 2)

    encoded = encode_forest(Forest("reg:squarederror", features, (0.5,), (tree,), (2, 1)))

    assert encoded == b"LPTF\x01\x00" + len(header).to_bytes(4, "little") + header + body


@pytest.mark.parametrize("task", LABELS)
def test_a_model_file_round_trips(task):
    original, file = random_forest(1, task), random_model_file(1, task)

    _, forest = open_forest(file)

    assert write_model(*open_model(file)) == file
    assert encode_forest(forest) == open_model(file)[1] == safetensors.numpy.load(file)["forest"].tobytes()
    for name in ("objective", "features", "base", "training_loss", "validation_loss", "inherited"):
        assert getattr(forest, name) == getattr(original, name)
    for tree, expected in zip(forest.trees, original.trees, strict=True):
        assert tree.right_categories == expected.right_categories
        for name in ARRAYS:
            np.testing.assert_array_equal(getattr(tree, name), getattr(expected, name), strict=True)


def test_the_encoding_does_not_depend_on_node_order_or_unused_fields():
    level_order = tree_of([0, 1, 3, *[LEAF] * 4], [1, 3, 5, *[LEAF] * 4])
    right_first = tree_of(
        [0, 1, 3, *[LEAF] * 6], [1, 5, 3, *[LEAF] * 6], value=[0, 1, 2, 5, 6, 3, 4, 9, 9], gain=[0, 0, 0, *[7] * 6]
    )

    assert encode_tree(right_first) == encode_tree(level_order)


def test_a_gain_beyond_float32_is_capped():
    (tree,) = decode_trees(encode_tree(stump(gain=[np.inf, 0, 0])))

    assert tree.gain[0] == FLOAT32_MAX


def test_depth_is_limited():
    def chain(depth):
        return raw_tree([0, *[0, LEAF] * (depth - 1), LEAF, LEAF], [0] * depth)

    assert len(decode_trees(raw_tree([LEAF], []) + chain(DEPTH_MAX))) == 2
    with pytest.raises(LearnerError, match="deeper than 10"):
        decode_trees(raw_tree([LEAF], []) + chain(DEPTH_MAX + 1))


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (raw_tree([LEAF, 0, LEAF], [0]), "cycle or an unreachable"),
        (raw_tree([0, LEAF, LEAF, 0, LEAF], [0, 0]), "cycle or an unreachable"),
        (raw_tree([0, 0, LEAF], [0]), "wrong number of leaves"),
        (raw_tree([0, 0, LEAF], [0]) + raw_tree([LEAF] * 3, [0]), "wrong number of leaves"),
        (raw_tree([-2, LEAF, LEAF], [0]), "unknown feature"),
        (raw_tree([CITY, LEAF, LEAF], [4], sets=b"\1\1"), "wrong length"),
        (raw_tree([CITY, LEAF, LEAF], [6], sets=b"\1\0"), "not canonical"),
        (raw_tree([CITY, LEAF, LEAF], [2], [-0.0]), "has a threshold"),
        (raw_tree([CITY, LEAF, LEAF], [1284], sets=b"\1" * 641), "unknown category"),
        (raw_tree([0, LEAF, LEAF], [0])[:-1], "truncated"),
        (raw_tree([0, LEAF, LEAF], [0]) + b"\0", "truncated"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_malformed_trees_are_rejected(data, message):
    with pytest.raises(LearnerError, match=message):
        decode_trees(data)


@pytest.mark.tier("ci")
def test_the_number_of_trees_is_limited():
    with pytest.raises(LearnerError, match="too many trees"):
        decode_trees(raw_tree([LEAF], []) * (TREES_MAX + 1))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"trees": (stump(6),)}, "unknown feature"),
        ({"trees": (stump(CITY),)}, "type of its feature"),
        ({"trees": (stump(0, {0: (1,)}),)}, "type of its feature"),
        ({"trees": (stump(CITY, {0: (19,)}),)}, "unknown category"),
        ({"trees": (stump(value=[0, np.nan, 0]),)}, "NaN or infinite"),
        ({"trees": (stump(threshold=[np.inf, 0, 0]),)}, "NaN or infinite"),
        ({"trees": (stump(cover=[1, -1, 2]),)}, "negative"),
        ({"objective": "reg:squarederror"}, "does not match the label"),
        ({"objective": "multi:softprob", "base": (0,) * 5}, "does not match the label"),
        ({"objective": "multi:softprob", "base": (0,) * 3}, "incomplete"),
        ({"base": (0,) * 5}, "do not match its objective"),
        ({"inherited": 6}, "inherits more"),
        ({"validation_loss": (1,)}, "differ in length"),
        ({"features": FOREST.features[:-1], "trees": ()}, "do not match the recipe"),
        (with_feature(0, column="y"), "do not match the recipe"),
        (with_feature(0, categories=("a",)), "do not match the recipe"),
        (with_feature(4, part="hour"), "do not match the recipe"),
        (with_feature(CITY, categories=("elsewhere",)), "unknown or repeated"),
        (with_feature(CITY, categories=("city00", "city00")), "unknown or repeated"),
    ],
)
def test_an_invalid_forest_is_neither_written_nor_opened(changes, message):
    parameters = encode_forest(replace(FOREST, **changes))

    with pytest.raises(LearnerError, match=message):
        write_model(PREPROCESSING, parameters)
    with pytest.raises(LearnerError, match=message):
        open_model(file_of(parameters))


def test_a_later_format_asks_for_an_upgrade():
    with pytest.raises(LearnerError, match=r"version 2.*upgrade Lepton"):
        decode_forest(b"LPTF\x02" + encode_forest(FOREST)[5:])


@pytest.mark.tier("ci")
@pytest.mark.parametrize("task", LABELS)
def test_a_mutated_file_is_rejected_or_is_a_canonical_model(task):
    rng, accepted = np.random.default_rng(list(LABELS).index(task)), 0
    preprocessing, parameters = open_model(file := random_model_file(2, task, rounds=2, depth=3))
    for attempt in range(500):
        mutated = bytearray(parameters if attempt % 4 else file)
        for at in rng.integers(len(mutated) - 8, size=rng.integers(1, 3)):
            size = int(rng.integers(1, 3))
            choices = [rng.bytes(size), b"\xff" * size, bytes(size), b"", b"7", mutated[at + 2 : at + 2 + size]]
            mutated[at : at + size] = choices[rng.integers(len(choices))]
        try:
            candidate = write_model(preprocessing, bytes(mutated)) if attempt % 4 else bytes(mutated)
            _, forest = open_forest(candidate)
        except LearnerError:
            continue
        accepted += 1
        matrix = random_matrix(forest, 5)
        assert encode_forest(forest) == open_model(candidate)[1]
        assert np.array_equal(margins(forest, matrix), naive_margins(forest, matrix))
        assert np.isfinite(predictions(forest, margins(forest, matrix))).all()
        assert summarize(forest).depth <= DEPTH_MAX
    assert 20 < accepted < 400
