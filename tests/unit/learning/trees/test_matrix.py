"""The features of trees, from raw rows."""

import json
from dataclasses import replace

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.learning.data.table import read_rows
from node.learning.spec.forest import Feature, feature_names
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare
from node.learning.spec.statistics import Scaling
from node.learning.trees.features import features_of
from node.learning.trees.matrix import matrix_of
from node.learning.trees.table import table_of

COLUMNS = [
    {"kind": "numeric", "name": "x", "missing": ["?"]},
    {"kind": "boolean", "name": "flag"},
    {"kind": "date", "name": "day", "parts": ["month", "weekday", "hour"]},
    {"kind": "categorical", "name": "plan", "categories": ["a", "b"]},
    {"kind": "categorical", "name": "town", "categories": ["north"], "open": True},
]
RECIPE = JobSpec.parse(
    json.dumps({"seed": 0, "columns": COLUMNS, "label": "y", "model": {"kind": "trees"}}).encode()
).recipe
TEXT = """x,flag,day,plan,town,y
1.5,true,2024-03-05 14:30,b,WEST,1
?,false,2023-01-01 00:00,a,north,0
-2,,,c,south,0
,true,,,,1
"""


def rows_and_features(folder):
    (folder / "rows.csv").write_text(TEXT)
    scaling = Scaling({"x": (5.0, 2.0)}, {"flag": ("true",), "plan": ("b",), "town": ("east", "west")})
    return read_rows(RECIPE, folder / "rows.csv", labelled=True), features_of(prepare(RECIPE, scaling))


def test_values_are_unscaled_and_unknown_categories_are_missing(tmp_path):
    rows, features = rows_and_features(tmp_path)
    nan = np.nan

    assert [feature.categories for feature in features[-2:]] == [("a", "b"), ("north", "east", "west")]
    np.testing.assert_array_equal(
        matrix_of(RECIPE, features, rows),
        [[1.5, 1, 2, 1, 14, 1, 2], [nan, 0, 0, 6, 0, 0, 0], [-2, *[nan] * 6], [nan, 1, *[nan] * 5]],
    )


def test_binned_columns_have_the_training_rows_first_and_the_narrowest_type(tmp_path):
    rows, features = rows_and_features(tmp_path)
    table = replace(table_of(RECIPE, rows.part([1, 3]), rows.part([0, 2])), features_max=16)

    columns = table.binned(
        [features[1]] * 50, [256] * 49 + [257], lambda at, values: np.nan_to_num(values, nan=207 + at)
    )

    assert (table.training, table.labels.tolist()) == (2, [0, 1, 1, 0])
    assert [column.tolist() for column in columns] == [[0, 1, 1, 207 + at] for at in range(50)]
    assert [column.itemsize for column in columns] == [1] * 49 + [2]


def test_a_date_part_never_takes_a_columns_name():
    features = [Feature("day", "month"), Feature("day", "hour"), Feature("day_month"), Feature("day_month_")]

    assert feature_names(features) == ("day_month__", "day_hour", "day_month", "day_month_")


@pytest.mark.parametrize(("weight", "message"), [("", "is missing"), ("1e21", "to 1e.20"), ("1e-31", "from 1e-30")])
def test_weights_that_sums_cannot_hold_are_rejected(tmp_path, weight, message):
    (tmp_path / "rows.csv").write_text(f"x,w,y\n1,1,0\n2,{weight},1\n")
    recipe = RECIPE.model_copy(update={"columns": RECIPE.columns[:1], "weight": "w"})

    with pytest.raises(LearnerError, match=f"Column w, row 2: .*{message}"):
        read_rows(recipe, tmp_path / "rows.csv", labelled=True)
