"""A recipe has one family, which rejects what it does not support."""

import pytest

from node.base.ml.ports import LearnerError
from node.learning.spec.families import FAMILIES, FLOWER, PROGRAM, SCRIPT, TABULAR, TREES, Feature, family_of
from node.learning.spec.job import JobSpec

ARRAYS = {"initial_arrays": "initial.npz"}
SOURCE = {"kind": "program", "source": "pass"}


@pytest.mark.parametrize(
    ("model", "family"),
    [
        ({"kind": "logistic"}, TABULAR),
        ({"kind": "mlp", "config": ARRAYS}, TABULAR),
        ({"kind": "trees"}, TREES),
        (SOURCE, PROGRAM),
        (SOURCE | {"config": {"script": "train.py"}}, PROGRAM),
        (SOURCE | {"config": ARRAYS}, FLOWER),
        (SOURCE | {"config": ARRAYS | {"script": "train.py"}}, SCRIPT),
        ({"kind": "unknown"}, TABULAR),
        ({"kind": ["trees"]}, TABULAR),
        ("trees", TABULAR),
    ],
)
def test_a_job_file_and_the_ledger_agree_on_the_family(model, family):
    assert family_of({"model": model}) is family
    assert JobSpec.from_json({"model": model}).family is family


def test_a_job_file_may_omit_the_kind_of_a_program():
    assert family_of({"model": {"file": "client.py", "config": ARRAYS}}) is FLOWER


def test_a_recipe_cannot_hide_the_algorithm_of_trees_behind_another_model():
    assert JobSpec.from_json({"algorithm": "trees", "model": {"kind": "logistic"}}).family is TREES


@pytest.mark.parametrize("family", FAMILIES.values(), ids=FAMILIES)
def test_require_raises_exactly_for_unsupported_features(family):
    values = dict.fromkeys(("columns", "metric", "rule", "setting", "value", "count", "model", "out"), "x")

    for feature in Feature:
        if family.supports(feature):
            family.require(feature, **values)
        else:
            with pytest.raises(LearnerError, match=r"^[^{}]+$"):
                family.require(feature, **values)


def test_a_caller_chooses_the_error_its_place_and_its_advice():
    with pytest.raises(ValueError, match=r"^job\.toml: a job with trees keeps only its final model; use 3f9a$"):
        TREES.require(Feature.ROUND_MODELS, ValueError, where="job.toml", advice="use 3f9a")
