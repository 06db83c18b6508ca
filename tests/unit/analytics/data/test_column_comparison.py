import numpy as np
import pytest

from node.analytics.data.cohort_choice import complete_in
from node.analytics.data.cohorts import cohort_mask
from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import parse_plan
from node.analytics.sums.frame import Frame

NUMERIC = {"kind": "numeric"}
COLUMNS = {"entry": NUMERIC, "exit age": NUMERIC, "sex": {"kind": "categorical", "levels": ["F", "M"]}}


@pytest.mark.parametrize("condition", ["entry < exit age", "entry<`exit age`", "`exit age` > entry"])
def test_condition_compares_two_numeric_columns(condition):
    plan = parse_plan({"columns": COLUMNS, "cohorts": {"c": {"where": [condition]}}})
    frame = Frame(5, {"entry": np.array([1, 2, 3, np.nan, 1]), "exit age": np.array([2, 2, 2, 2, np.nan])}, {}, 0)

    assert cohort_mask(plan, "c", frame).tolist() == [True, False, False, False, False]
    assert complete_in(plan.cohort("c")) == {"entry", "exit age"}


@pytest.mark.parametrize("other", ["sex", "site", "unknown"])
def test_other_column_must_be_numeric(other):
    with pytest.raises(AnalyticsError, match="is not a number or a numeric column"):
        parse_plan({"columns": COLUMNS, "cohorts": {"c": {"where": [f"entry < {other}"]}}})
