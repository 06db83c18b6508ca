"""Statistics between members: what is withheld, what is refused, and that all combine them alike."""

import itertools
import json
import math
from dataclasses import replace
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare, read_preprocessing, write_preprocessing
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.statistics import BLOB_BYTES_MAX, Moments, combine, mean_and_scale, moments, write_blob

pytestmark = pytest.mark.tier("ci")

A, B, C = OrgId("a"), OrgId("b"), OrgId("c")


def recipe(**model: Any) -> Recipe:
    return JobSpec.parse(
        json.dumps(
            {
                "label": "ill",
                "columns": [
                    {"kind": "numeric", "name": "age"},
                    {"kind": "categorical", "name": "sex", "categories": ["f", "m"]},
                    {"kind": "boolean", "name": "pain"},
                ],
                "model": model or {"kind": "logistic"},
                "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
                "seed": 0,
            }
        ).encode()
    ).recipe


def blob(ages: list[float], sex: dict[str, int] | None = None) -> bytes:
    return write_blob({"age": ages}, {"sex": sex or {"f": 50, "m": 50}, "pain": {"false": 9, "true": 9}})


def edited(**changes: Any) -> bytes:
    return canonical_json(json.loads(blob([1.0, 2.0] * 10)) | changes)


def test_a_numeric_column_under_ten_values_and_a_category_under_five_rows_are_withheld():
    nine = json.loads(write_blob({"age": [1.0, 2.0, 3.0] * 3}, {"sex": {"f": 4, "m": 5}}))
    ten = json.loads(write_blob({"age": [1.0, 2.0] * 5}, {"sex": {"f": 4, "m": 5}}))

    assert nine["numeric"] == {}
    assert ten["numeric"] == {"age": {"mean": 1.5, "spread": 0.5}}
    assert ten["categories"] == {"sex": ["m"]}


def test_where_under_five_rows_differ_from_the_others_nothing_is_told_of_them():
    assert blob([3.0] * 96 + [1.0] * 4) == blob([3.0] * 99 + [97.0]) == blob([0.0] * 10)
    assert json.loads(blob([0.0] * 95 + [1.0] * 5))["numeric"] == {"age": {"mean": 0.0625, "spread": 0.25}}


def test_the_size_of_a_group_that_is_left_out_does_not_follow_from_the_others():
    assert blob([], {"f": 97, "m": 3}) == blob([], {"f": 99, "m": 1}) == blob([], {"f": 100, "m": 0})


AGES = [float(age) for age in range(20, 80)] * 5


@pytest.mark.parametrize("more", [[97.0], [20.0], [97.0, 3.0]])
def test_a_row_more_does_not_show_in_the_difference_of_two_jobs(more):
    assert blob(AGES + more) == blob(AGES)


@given(
    st.lists(st.lists(st.floats(-1000, 1000, width=32), min_size=10, max_size=20), min_size=1, max_size=5),
    st.randoms(use_true_random=False),
)
def test_the_scaling_lies_among_the_rows_and_is_independent_of_the_order_of_members(parts, chance):
    members = [(OrgId(str(index)), blob(values)) for index, values in enumerate(parts)]
    told = [column for _, data in members if (column := json.loads(data)["numeric"]["age"])["spread"]]
    assume(told)

    mean, scale = combine(recipe(), dict(members)).numeric["age"]

    means = [column["mean"] for column in told]
    assert min(means) <= mean <= max(means)
    assert min(column["spread"] for column in told) <= scale
    chance.shuffle(members)
    assert combine(recipe(), dict(members)).numeric["age"] == (mean, scale)


@pytest.mark.parametrize("mean", [-2e30, -70.0, 0.0, 1e9, 2e30])
@pytest.mark.parametrize("spread", [1e-30, 1.0, 2e30])
def test_one_liar_among_three_moves_the_scaling_no_farther_than_the_others_values_lie(mean, spread):
    ages = [AGES, [age + 10 for age in AGES]]
    lie = edited(numeric={"age": {"mean": mean, "spread": spread}})

    middle, scale = combine(recipe(), {A: blob(ages[0]), B: lie, C: blob(ages[1])}).numeric["age"]

    assert 45 <= middle <= 65
    assert 10 <= scale <= 40


def test_every_order_of_members_prepares_the_same_bytes():
    blobs = {A: blob([0.1, 0.7] * 9), B: blob([1e9, 3.3] * 7), C: blob([-2.5e-7] * 11)}

    made = {
        write_preprocessing(prepare(recipe(), combine(recipe(), dict(order))))
        for order in itertools.permutations(blobs.items())
    }

    assert len(made) == 1
    assert write_preprocessing(read_preprocessing(next(iter(made)))) == next(iter(made))


@pytest.mark.parametrize("mean", [99.656, 184.554, 342.613, 511.162, 828.755])
def test_the_scale_is_rounded_as_on_every_other_machine(mean):
    # Of these a power function's square is a bit off: which ones depends on the processor and the C library.
    parts = [Moments(mean=0.0, spread=1.0), Moments(mean=mean, spread=1.0)]

    assert mean_and_scale(parts) == (mean / 2, math.sqrt(1 + float(Fraction(mean / 2) ** 2)))


@pytest.mark.parametrize("value", [0.0, 0.1, 1e9 + 0.1, -1e29, 3e-300])
def test_a_column_without_variance_is_without_effect(value):
    # Sums of 0.1 are not exact: rounding must not pass for variation.
    mean, scale = mean_and_scale([moments([value] * count) for count in (10, 13, 29)])

    assert abs(value - mean) / scale < 0.03


def test_a_column_that_one_member_lacks_is_scaled_by_the_others():
    assert combine(recipe(), {A: blob([]), B: blob([1.0, 3.0] * 5)}).numeric["age"] == (2.0, 1.0)


@pytest.mark.parametrize(
    ("blobs", "column"),
    [({A: blob([]), B: blob([1.0] * 9)}, "age"), ({A: blob([1.0, 2.0] * 5, {"f": 4, "m": 4})}, "sex")],
)
def test_a_column_that_nobody_has_is_refused_by_name(blobs, column):
    with pytest.raises(LearnerError, match=f"No member has enough values in column {column}"):
        combine(recipe(), blobs)


def test_a_category_that_nobody_tells_has_no_feature():
    with_m = prepare(recipe(), combine(recipe(), {A: blob([1.0, 2.0] * 5)}))
    without = prepare(recipe(), combine(recipe(), {A: blob([1.0, 2.0] * 5, {"f": 90, "m": 4})}))

    assert with_m.categories["sex"] == ("f", "m")
    assert without.categories["sex"] == ("f",)
    assert (with_m.width, without.width) == (7, 6)


@pytest.mark.parametrize(
    ("lie", "word"),
    [
        (b"", "is malformed"),
        (b"{", "is malformed"),
        (b"[" * 100_000, "is malformed"),
        (b" " * (BLOB_BYTES_MAX + 1), "bytes"),
        (b" " + blob([1.0, 2.0] * 5), "canonical"),
        (edited(surprise=1), "surprise"),
        (edited(version=1), "version"),
        (edited(numeric={"weight": {"mean": 0.0, "spread": 1.0}}), "does not declare"),
        (edited(numeric={"sex": {"mean": 0.0, "spread": 1.0}}), "does not declare"),
        (edited(numeric={"age": {"mean": 0.0, "spread": -1.0}}), "spread"),
        (edited(numeric={"age": {"mean": 1e31, "spread": 1.0}}), "mean"),
        (edited(numeric={"age": {"mean": 0.0, "spread": 1e31}}), "spread"),
        (edited(numeric={"age": {"mean": "1", "spread": 1.0}}), "mean"),
        (edited().replace(b'"mean":1.5', b'"mean":NaN'), "is malformed"),
        (edited().replace(b'"mean":1.5', b'"mean":1e999'), "mean"),
        (edited().replace(b'"mean":1.5', b'"mean":' + b"9" * 5000), "is malformed"),
        (edited(categories={"sex": ["x"]}), "does not declare"),
        (edited(categories={"age": ["1"]}), "does not declare"),
    ],
)
def test_a_lying_member_is_named_and_ends_the_job_of_nobody(lie, word):
    honest = blob([1.0, 2.0] * 5)

    found = combine(recipe(), {A: honest, B: lie})

    (note,) = found.notes
    assert "Ignored the statistics of member b" in note
    assert word in note
    assert replace(found, notes=()) == combine(recipe(), {A: honest})


def test_the_largest_honest_and_dishonest_statistics_still_prepare():
    lie = edited(numeric={"age": {"mean": 2e30, "spread": 2e30}})
    extremes = {A: lie, B: blob([-1e30, 1e30] * 10), C: edited(numeric={"age": {"mean": -2e30, "spread": 2e30}})}

    preparation = prepare(recipe(), combine(recipe(), extremes))

    assert read_preprocessing(write_preprocessing(preparation)) == preparation


def test_the_smallest_spread_still_prepares():
    lie = edited(numeric={"age": {"mean": 0.0, "spread": 1e-320}})

    for blobs in ({A: lie}, {A: lie, B: blob([5e-324, 0.0] * 5)}):
        assert prepare(recipe(), combine(recipe(), blobs)).numeric["age"].scale > 0


def test_no_statistics_at_all_and_a_model_too_large_are_refused(monkeypatch):
    with pytest.raises(LearnerError, match="no member sent valid statistics"):
        combine(recipe(), {})
    monkeypatch.setattr("node.learning.spec.preprocessing.PARAMETERS_MAX", 2**28)
    large = recipe(kind="mlp", hidden=[16_384, 16_384])
    with pytest.raises(LearnerError, match=f"at most {2**28}"):
        prepare(large, combine(large, {A: blob([1.0, 2.0] * 5)}))


def test_a_preparation_of_any_other_form_is_refused():
    good = write_preprocessing(prepare(recipe(), combine(recipe(), {A: blob([1.0, 2.0] * 10)})))

    for bad in (
        b"",
        b" " + good,
        good.replace(b'"scale":0.5', b'"scale":0.0'),
        good.replace(b'"scale":0.5', b'"scale":1e999'),
        good.replace(b'["layers.0.weight",[1,7]]', b'["layers.0.weight",[1,8]]'),
        good.replace(b'"sex":["f","m"]', b'"sex":["m","f"]'),
        good.replace(b'"numeric":{"age"', b'"numeric":{"edge"'),
    ):
        assert bad != good
        with pytest.raises(LearnerError):
            read_preprocessing(bad)
