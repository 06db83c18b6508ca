"""A recipe's form: what is refused, and in which words."""

import json
from typing import Any

import pytest

from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import RECIPE_BYTES_MAX, canonical_json

GOOD: dict[str, Any] = {
    "label": "ill",
    "columns": [
        {"kind": "numeric", "name": "age", "missing": [0, "?"]},
        {"kind": "categorical", "name": "sex", "categories": ["f", "m"]},
        {"kind": "boolean", "name": "pain"},
    ],
    "model": {"kind": "mlp", "hidden": [4]},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


def changed(path: str, value: Any) -> bytes:
    recipe = json.loads(json.dumps(GOOD))
    *steps, last = path.split(".")
    at = recipe
    for step in steps:
        at = at[int(step)] if isinstance(at, list) else at[step]
    at[last] = value
    return json.dumps(recipe).encode()


def test_a_good_recipe_is_read_and_its_canonical_form_reads_the_same():
    recipe = JobSpec.parse(json.dumps(GOOD, indent=3).encode()).recipe

    assert recipe.columns[0].missing == (0.0, "?")
    assert JobSpec.parse(canonical_json(recipe.model_dump())).recipe == recipe


@pytest.mark.parametrize(
    ("path", "value", "word"),
    [
        ("surprise", 1, "surprise"),
        ("columns.0.surprise", 1, "surprise"),
        ("columns.0.kind", "picture", "kind"),
        ("columns.1.categories", ["f", "f"], "must be unique"),
        ("columns.1.missing", ["m"], "both a category and a missing-value marker"),
        ("columns.1.name", "age", "age declared more than once"),
        ("columns.0.range", [9, 9], "minimum must come first"),
        ("columns.0.range", [1], "range"),
        ("columns.0.range", [0, 1e31], "range"),
        ("columns.1.range", [0, 9], "range"),
        ("columns.1.name", "a\nb", "control characters"),
        ("label", "age", "cannot also be an input"),
        ("model.kind", "forest", "model"),
        ("model.hidden", [], "hidden"),
        ("model.hidden", [10**6], "hidden"),
        ("training.epochs", 0, "epochs"),
        ("training.epochs", "1", "epochs"),
        ("training.learning_rate", 1e400, "learning_rate"),
        ("training.learning_rate", -1, "learning_rate"),
        ("training.optimiser", "newton", "optimiser"),
        ("seed", -1, "seed"),
        ("seed", 1.5, "seed"),
        ("columns", [], "columns"),
    ],
)
def test_what_is_wrong_is_refused_by_name(path, value, word):
    with pytest.raises(LearnerError, match=word):
        JobSpec.parse(changed(path, value))


def test_momentum_belongs_to_sgd_only():
    training = GOOD["training"] | {"optimiser": "adam", "momentum": 0.5}

    with pytest.raises(LearnerError, match="requires optimiser = 'sgd'"):
        JobSpec.parse(changed("training", training))


@pytest.mark.parametrize("data", [b"", b"{", b"[" * 40_000, b"null", b"\xff", b" " * (RECIPE_BYTES_MAX + 1)])
def test_bytes_that_are_no_recipe_are_refused(data):
    with pytest.raises(LearnerError):
        JobSpec.parse(data)


def test_a_recipe_without_a_range_has_the_bytes_that_it_always_had():
    """Models and jobs are named by them: members of two versions must come to the same ones."""
    with_range = JobSpec.parse(changed("columns.0.range", [18, 110])).recipe

    age = canonical_json(JobSpec.parse(json.dumps(GOOD).encode()).recipe.columns[0].model_dump())

    assert age == (
        b'{"indicate_missing":true,"kind":"numeric","missing":[0.0,"?"],"name":"age","transform":"none","unit":null}'
    )
    assert b'"range":[18.0,110.0]' in canonical_json(with_range.model_dump())
    assert JobSpec.parse(canonical_json(with_range.model_dump())).recipe == with_range


def test_a_recipe_that_holds_out_nothing_has_the_bytes_that_it_always_had():
    without, kept = (
        JobSpec.parse(json.dumps(GOOD).encode()).recipe,
        JobSpec.parse(changed("held_out", value=True)).recipe,
    )

    assert "held_out" not in without.model_dump()
    assert JobSpec.parse(canonical_json(kept.model_dump())).recipe.held_out
