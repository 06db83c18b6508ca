"""Which of the members' categories get one of a column's 255 bins."""

import json
from collections import Counter

import pytest

from node.learning.data.features import statistics_of
from node.learning.data.table import read_rows
from node.learning.spec.open_categories import NAME_BYTES_MAX, limits_of, union
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import BLOB_BYTES_MAX, read_blob
from node.ledger.contracts.training.types import RECIPE_BYTES_MAX
from tests.tools.merchants import merchant_recipe, train_on, write_merchants

pytestmark = pytest.mark.tier("ci")


def kept(folder, members, **settings):
    """The categories of a model whose recipe lists those of the first member."""
    first, counts = next(iter(members.items()))
    recipe = merchant_recipe([f"{first}-{number}" for number in range(min(255, len(counts)))], **settings)
    return train_on(recipe, [write_merchants(folder, *member) for member in members.items()]).features[0].categories


def blob_of(recipe, path):
    return statistics_of(recipe, read_rows(recipe, path, labelled=True))


@pytest.mark.parametrize(
    ("members", "version", "expected"),
    [
        ({"n": [20] * 120, "s": [20] * 120}, 1, {"n": 120, "s": 64}),
        ({"n": [20] * 120, "s": [20] * 120}, 2, {"n": 120, "s": 120}),
        ({"n": [20] * 5, "s": [20] * 250}, 2, {"n": 5, "s": 250}),
        ({"n": [20] * 100 + [19] * 300, "s": [20] * 155 + [5] * 300}, 2, {"n": 100, "s": 155}),
        ({"n": [20] * 200, "s": [20] * 200}, 2, {"n": 128, "s": 127}),
        ({"n": [60] * 300, "e": [20] * 300, "s": [30] * 300}, 2, {"n": 85, "e": 85, "s": 85}),
        ({"n": [60] * 300, "e": [20] * 15, "s": [20] * 300}, 2, {"n": 120, "e": 15, "s": 120}),
    ],
)
def test_all_categories_are_kept_if_they_fit_and_otherwise_members_take_turns(tmp_path, members, version, expected):
    assert Counter(name[0] for name in kept(tmp_path, members, version=version)) == expected


def test_each_member_keeps_its_most_common_categories(tmp_path):
    categories = kept(tmp_path, {"n": [21] * 255, "s": [20] * 200 + [21] * 127})

    assert {name for name in categories if name[0] == "s"} == {f"s-{number}" for number in range(200, 327)}


def test_a_member_names_no_category_with_fewer_than_five_rows(tmp_path):
    blob = blob_of(merchant_recipe(), write_merchants(tmp_path, "s", [5] * 100 + [4] * 100))

    assert set(json.loads(blob)["additions"]["merchant"]) == {f"s-{number}" for number in range(100)}


def test_a_full_job_drops_each_members_rarest_categories(tmp_path):
    recipe = merchant_recipe()
    added = read_blob(recipe, blob_of(recipe, write_merchants(tmp_path, "s", [5] * 136 + [6] * 64))).additions

    assert set(union([added], 64)["merchant"]) == {f"s-{number}" for number in range(136, 200)}


NAMES = [f"m{number:03}" for number in range(256)]


@pytest.mark.parametrize(
    ("names", "version", "message"),
    [
        (NAMES, 2, "more than 255 categories"),
        (NAMES[:65], 1, "more than 64 categories"),
        (NAMES[:64] * 2, 2, "repeated"),
        (NAMES[:64] + NAMES[70:64:-1], 2, "unsorted"),
    ],
)
def test_what_a_peer_adds_is_bounded(names, version, message):
    blob = canonical_json({"version": 2, "numeric": {}, "categories": {}, "additions": {"merchant": names}})

    with pytest.raises(ValueError, match=message):
        read_blob(merchant_recipe(version=version), blob)


def test_the_longest_names_fit_a_members_statistics():
    names = ["é" * (NAME_BYTES_MAX // 2)] * limits_of(merchant_recipe().model).per_member

    assert len(canonical_json(names)) + 4 * RECIPE_BYTES_MAX < BLOB_BYTES_MAX
