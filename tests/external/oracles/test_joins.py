"""Joins against pandas."""

import numpy as np
import pandas as pd
import pytest

from node.tables import ReadAs, file_source
from node.tables.joins import Choice, join, read_side


def side(frame, path):
    frame.to_csv(path, index=False)
    return read_side(file_source(path), path.stem, "id", ReadAs())


@pytest.mark.parametrize("how", ["left", "inner"])
@pytest.mark.parametrize("are_visits_left", [False, True])
@pytest.mark.parametrize("choice", [None, Choice("day", is_last=True)])
def test_join_equals_pandas(tmp_path, how, are_visits_left, choice):
    random = np.random.RandomState(0)
    persons = pd.DataFrame({"id": [f"P{at}" for at in random.permutation(90)[:60]], "age": random.randint(20, 90, 60)})
    visits = pd.DataFrame({"id": [f"P{at}" for at in random.randint(90, size=120)], "day": random.permutation(120)})
    order = -1 if are_visits_left else 1
    sides = [side(persons, tmp_path / "persons.csv"), side(visits, tmp_path / "visits.csv")]
    if choice:
        visits = visits.loc[sorted(visits.groupby("id")["day"].idxmax())]
    expected = pd.merge(*[persons, visits][::order], on="id", how=how)

    table = join(*sides[::order], choice, is_left=how == "left").table

    assert expected.isna().any(axis=None) == (how == "left")
    pd.testing.assert_frame_equal(table.to_pandas(), expected, check_dtype=False)
