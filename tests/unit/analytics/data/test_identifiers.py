"""A column of ids forms clusters, and owners reject every other use of it."""

import numpy as np
import pytest

from node.analytics.data.drafting import draft_plan
from node.analytics.data.reading import read_rows
from node.analytics.errors import AnalyticsError
from node.analytics.queries.registry import procedure_for
from node.analytics.spec.descriptive import Count, Histogram, Table1
from node.analytics.spec.formula.models import cox_query, glm_query, with_options
from node.analytics.spec.plan import parse_plan
from node.analytics.spec.query import Analysis
from node.tables import file_source

FIELDS = {
    "disclosure": "exact",
    "columns": {
        "id": {"kind": "numeric", "identifier": True, "missing": ["-9"]},
        "x": {"kind": "numeric"},
        "arm": {"kind": "categorical", "levels": ["a", "b"]},
    },
    "cohorts": {"all": {}},
}
PLAN = parse_plan(FIELDS)


def table(folder, ids, name="id"):
    lines = [f"{each},{at * 0.37:.2f},{'ab'[at % 2]}" for at, each in enumerate(ids)]
    (folder / "rows.csv").write_text("\n".join([f"{name},x,arm", *lines]) + "\n")
    return file_source(folder / "rows.csv")


@pytest.mark.parametrize("spelling", ["{}", "P-{:04}"])
@pytest.mark.parametrize("repeats", [1, 3])
def test_only_an_exact_draft_declares_the_person_id(tmp_path, spelling, repeats):
    source = table(tmp_path, [spelling.format(at // repeats) for at in range(90)], "patient_id")

    assert draft_plan(source, disclosure="exact").plan.columns["patient_id"].identifier
    assert not any(getattr(column, "identifier", False) for column in draft_plan(source).plan.columns.values())


@pytest.mark.parametrize("ids", [["7", "007"], ["P1", "p1"], ["12345678901234567890", "12345678901234567891"]])
def test_ids_are_compared_as_text(tmp_path, ids):
    keys = read_rows(table(tmp_path, [*ids, ids[0], "", "NA", "-9"]), PLAN).frame.numbers["id"]

    assert keys[0] == keys[2] != keys[1]
    assert np.isnan(keys).tolist() == [False] * 3 + [True] * 3


@pytest.mark.parametrize(
    "query",
    [
        lambda: Table1(variables=("id",)),
        lambda: Histogram(column="id"),
        lambda: Count(where=("id > 5",)),
        lambda: Count(where=("x < id",)),
        lambda: glm_query("id ~ x", PLAN),
        lambda: glm_query("x ~ id + cluster(id)", PLAN),
        lambda: glm_query("x ~ I(id > 5)", PLAN),
        lambda: cox_query('Surv(x, arm == "b") ~ I(x > 1) + strata(id)', PLAN),
        lambda: with_options(glm_query("x ~ arm", PLAN), PLAN, weights="id"),
        lambda: with_options(glm_query("x ~ arm + cluster(id)", PLAN), PLAN, ipw="arm ~ id"),
    ],
)
def test_other_uses_are_rejected(query):
    assert procedure_for(Analysis(PLAN, glm_query("x ~ arm + cluster(id)", PLAN), ("east",)))

    with pytest.raises(AnalyticsError, match="is an identifier"):
        procedure_for(Analysis(PLAN, query(), ("east",)))


@pytest.mark.parametrize(
    "change",
    [
        {"cohorts": {"one": {"where": ["id == 7"]}}},
        {"columns": FIELDS["columns"] | {"copy": {"kind": "numeric", "expression": "id + 0"}}},
        {"columns": {"id": {"kind": "numeric", "identifier": True, "cuts": [1.0]}}},
    ],
)
def test_plan_cannot_use_an_identifier_either(change):
    with pytest.raises(AnalyticsError, match="an identifier"):
        parse_plan(FIELDS | change)
