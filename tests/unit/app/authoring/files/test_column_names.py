"""Declared column names that are a table's first row."""

import pytest

from node.app.authoring.files.checks.column_names import resembles_row

LEVELS = {"yes": ("no", "yes"), "smoker": ("never", "smoker")}


def declared(names):
    return {name: LEVELS.get(name, ()) for name in names.split()}


@pytest.mark.parametrize("names", ["63 1 145 233 2.3", "Meyer 1950-03-01 70 yes", "70 yes"])
def test_values_are_refused_unless_published(names):
    assert resembles_row(declared(names))
    assert not resembles_row(declared(names), names.split())


@pytest.mark.parametrize(
    "names", ["", "age smoker", "2019 2021", "0 3 2", "400 412.5 431 470 smoker", "2020-01-01 2020-02-01", "a b c 9 40"]
)
def test_names_and_scales_pass(names):
    assert not resembles_row(declared(names))
