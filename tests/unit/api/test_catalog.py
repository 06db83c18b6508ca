"""The catalog of the ledger's tables, its overview, and the comparison with a study's columns."""

import json

from node.analytics.spec.plan import parse_plan
from node.api.datasets import catalog
from node.api.datasets.catalog_overview import VARIABLES_SHOWN_MAX, overview
from node.api.study.columns import column_notes
from tests.tools.catalog import CatalogBench, declared

AGE = {"age": "int64"}


def names(listed):
    return {entry["data"]: [column["name"] for column in entry["columns"]] for entry in listed["data_sets"]}


def plan_of(*columns):
    numeric = {name: {"kind": "numeric"} for name in columns}
    derived = {"twice": {"kind": "numeric", "expression": f"2 * {columns[0]}"}}
    return parse_plan({"disclosure": "exact", "columns": numeric | derived, "cohorts": {"all": {}}})


def test_a_schema_describes_the_columns_that_the_table_has_in_any_spelling():
    bench = CatalogBench("ada")
    sex = declared("sex", "text", levels=("F", "M"))
    weight = declared("body_weight", "number", unit="kg", least="0", most="300", meaning="On admission")
    schema = bench.schema("ada", sex, weight, declared("absent", "text"))
    bench.add("ada/rows", AGE)
    bench.add("ada/rows", {"sex": "string", "Body Weight": "int64", "seen": "date32[day]"}, schema=schema)

    (entry,) = bench.catalog()["data_sets"]

    assert (entry["version"], entry["schema"]) == (2, schema)
    assert [tuple(column.values()) for column in entry["columns"]] == [
        ("sex", "text", "", ["F", "M"], None, None, ""),
        ("Body Weight", "number", "kg", [], "0", "300", "On admission"),
        ("seen", "date", "", [], None, None, ""),
    ]


def test_a_word_selects_variables_or_whole_data_sets():
    bench = CatalogBench("ada", "bob")
    schema = bench.schema("ada", declared("ldl", "number", meaning="LDL Cholesterol"))
    bench.add("ada/labs", {"ldl": "double", **AGE}, schema=schema)
    bench.add("bob/visits", {"CHOL": "double", **AGE}, label="Outpatients")

    assert names(bench.catalog("chol")) == {"ada/labs": ["ldl"], "bob/visits": ["CHOL"]}
    assert names(bench.catalog("outpatient")) == names(bench.catalog("bob/")) == {"bob/visits": ["CHOL", "age"]}
    assert names(bench.catalog(".*")) == {}


def test_a_search_shows_who_lacks_a_variable_and_who_has_it_without_the_word():
    bench = CatalogBench("ada", "bob", "cid")
    schema = bench.schema("ada", declared("ldl", "number", meaning="Cholesterol"))
    bench.add("ada/labs", {"ldl": "double", **AGE}, schema=schema)
    bench.add("bob/labs", {"ldl": "double", **AGE})
    bench.add("cid/labs", AGE)

    assert names(bench.catalog("cholesterol")) == {"ada/labs": ["ldl"], "bob/labs": ["ldl"], "cid/labs": []}
    assert names(bench.catalog("cid/")) == {"cid/labs": ["age"]}


def test_only_the_tables_of_current_members_are_listed():
    bench = CatalogBench("ada", "bob")
    bench.add("ada/rows", AGE)
    bench.add("ada/scans", {"image": "image"}, kind="images")
    bench.add("bob/rows", AGE)
    bench.keep_members("ada")

    assert names(bench.catalog()) == {"ada/rows": ["age"]}


def test_a_member_with_too_much_loses_only_its_own_entries(monkeypatch):
    monkeypatch.setattr(catalog, "CATALOG_BYTES_MAX", 300_000)
    bench = CatalogBench("ada", "bob", "cid")
    schema = bench.schema("ada", declared("code", "text", levels=(f"{at:050}" for at in range(800))))
    for at in range(5):
        bench.add(f"ada/large{at}", {"code": "string"}, schema=schema)
    for at in range(catalog.DATA_SETS_MAX + 1):
        bench.add(f"bob/small{at}", AGE)
    bench.add("cid/rows", AGE)

    listed = bench.catalog()

    assert (listed["truncated"], listed["data_sets"][-1]["data"]) == (["ada", "bob"], "cid/rows")
    assert len(json.dumps(listed)) < 300_000
    assert names(bench.catalog("large4")) == {"ada/large4": ["code"]}


def test_the_overview_of_64_members_has_one_row_for_those_that_agree():
    orgs = [f"m{at:02}" for at in range(64)]
    bench = CatalogBench(*orgs)
    for org in orgs:
        columns = {"own": "bool"} if org == "m00" else {"ldl": "string" if org == "m07" else "double"}
        bench.add(f"{org}/patients", columns | AGE)

    (group,) = overview(bench.catalog()).groups

    assert [(one.column["name"], one.column["type"], one.members()) for one in group.variables] == [
        ("age", "integer", "all 64"),
        ("ldl", "number", "all but m00, m07"),
        ("ldl", "text", "m07"),
        ("own", "boolean", "m00"),
    ]


def test_the_overview_is_bounded_and_starts_with_what_members_share():
    bench = CatalogBench("ada", "bob")
    for name in "abc":
        bench.add(f"ada/{name}", {f"x{at}": "double" for at in range(500)})
    bench.add("ada/patients", AGE)
    bench.add("bob/patients", AGE)

    shown = overview(bench.catalog())

    assert [group.name for group in shown.groups] == ["patients", "a", "b"]
    assert sum(len(group.variables) for group in shown.groups) == VARIABLES_SHOWN_MAX == 1501 - shown.hidden


def test_owners_are_named_with_the_columns_that_their_closest_table_lacks():
    bench = CatalogBench("ada", "bob", "cid", "dan", "eve")
    bench.add("ada/other", AGE)
    bench.add("ada/rows", {"Age": "int64", "LDL": "double"})
    bench.add("bob/beds", {"ward": "string"})
    bench.add("bob/rows", AGE)
    bench.add("cid/visits", AGE)
    bench.add("eve/wide", AGE | {f"x{at}": "double" for at in range(511)})

    lacking, unknown = column_notes(bench.state, plan_of("age", "ldl"), ["ada", "bob", "cid", "dan", "eve"])

    assert lacking.fields == {"columns": "'ldl'", "data_sets": "bob/rows, cid/visits"}
    assert unknown.fields == {"owners": "dan"}


def test_a_study_whose_owners_all_use_files_gets_no_note():
    assert column_notes(CatalogBench("ada", "bob").state, plan_of("age"), ["ada", "bob"]) == []
