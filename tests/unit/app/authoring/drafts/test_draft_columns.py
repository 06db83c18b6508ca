"""A draft tells identifiers, codes, counts and amounts apart, and says why."""

import json

import numpy as np
import pytest

from node.app.authoring.drafts.job import JobDraftError, draft_from_rows
from node.app.authoring.files.job_toml import read_toml
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.tables import TableError

pytestmark = pytest.mark.tier("ci")

ROWS = 240
RNG = np.random.default_rng(0)
AMOUNTS = RNG.choice(np.arange(20_000, 150_000), ROWS, replace=False)


def write(path, name, values):
    cells = np.resize(values, ROWS)
    path.write_text(f"{name},age,y\n" + "".join(f"{cell},{at % 47}.5,{at % 2}\n" for at, cell in enumerate(cells)))
    return path


def drafted(path):
    draft = draft_from_rows(path, "y")
    text = draft.text(source="rows.csv", out="job.toml", name="a", purpose="b")
    return draft, text, JobSpec.parse(json.dumps(read_toml(text)["recipe"]).encode()).recipe


@pytest.mark.parametrize(
    ("name", "values", "kind", "explanation"),
    [
        ("income", AMOUNTS, "numeric", "spread like amounts"),
        ("paid", np.sort(AMOUNTS), "numeric", "spread like amounts"),
        ("zip_population", [5_100, 20_400, 81_000], "numeric", ""),
        ("lines_of_code", range(100, 160), "numeric", ""),
        ("month", [f"{month:02}" for month in range(1, 13)], "numeric", ""),
        ("year", np.repeat(range(1980, 2020), 6), "numeric", ""),
        ("num_children", [0, 1, 2], "numeric", "suggests a count"),
        ("stage", [1, 2, 3], "categorical", "probably codes"),
        ("customer", ["new", "returning", "lapsed"], "categorical", ""),
        ("ZIP5", [10_001, 60_601, 94_110], "categorical", "a code, not a quantity (by its name)"),
        ("area", ["02134", "10001", "60601"], "categorical", "it has leading zeros"),
        ("storeId", ["11.0", "25.0", "300.0"], "categorical", "a code"),
        ("postal code", range(10_000, 10_100), None, "too many values for categories (100)"),
        ("income", ["about 900", *map(str, AMOUNTS[1:])], None, "mostly numeric, but not in 1 of 240 cells"),
        ("ref", [f"X-{amount}" for amount in AMOUNTS], None, "probably an identifier"),
        ("review", [f"Order {amount} arrived two days late" for amount in AMOUNTS], None, "probably free text"),
        ("instant", RNG.permutation(3 * ROWS), None, "probably an identifier"),
        ("ref", AMOUNTS * 1_000 + 4_000_000_000, None, "probably an identifier"),
        ("loan_id", AMOUNTS, None, "probably an identifier"),
        ("patient_id", 2**60 + np.arange(ROWS), None, "probably an identifier"),
        ("ref", 2**62 + AMOUNTS, None, "probably an identifier"),
        ("loan_id", 2**62 + AMOUNTS[:80], None, 'held_out = "loan_id"'),
        ("wei", 10**18 + 10**13 * AMOUNTS[:80], "numeric", ""),
        ("PatientID", AMOUNTS[:80], None, 'held_out = "PatientID"'),
        ("subject", ["S01", "S02", "S03"], None, 'held_out = "subject"'),
        ("pnr", np.repeat(range(100_001, 100_081), 3), None, 'held_out = "pnr"'),
    ],
)
def test_a_column_gets_its_kind_and_an_explanation(tmp_path, name, values, kind, explanation):
    path = write(tmp_path / "rows.csv", name, values)

    _, text, recipe = drafted(path)

    assert {column.name: column.kind for column in recipe.columns}.get(name) == kind
    assert any(explanation in line for line in text.splitlines() if line.startswith("#"))
    assert read_rows(recipe, path, labelled=True).notes == ()


def test_64_bit_ids_that_are_equal_as_floats_become_the_privacy_unit(tmp_path):
    draft = draft_from_rows(write(tmp_path / "rows.csv", "patient_id", 2**62 + np.arange(80)), "y")

    job = read_toml(draft.text(source="rows.csv", out="job.toml", name="a", purpose="b", epsilon=4))

    assert (job["privacy"]["unit"], draft.persons.persons) == ("patient_id", 80)
    assert [column["name"] for column in job["recipe"]["columns"]] == ["age"]


def test_a_column_of_0_and_1_accepts_another_members_2(tmp_path):
    _, _, recipe = drafted(write(tmp_path / "north.csv", "baths", [0, 0, 1]))

    rows = read_rows(recipe, write(tmp_path / "south.csv", "baths", [0, 1, 2]), labelled=True)

    assert rows.numeric["baths"][:3].tolist() == [0, 1, 2]


@pytest.mark.parametrize(("values", "notes"), [(["1Story", "2Story"], 0), ([f"{kg}kg" for kg in range(99)], 1)])
def test_only_a_column_that_is_not_categorical_gets_advice_on_units(tmp_path, values, notes):
    draft, _, _ = drafted(write(tmp_path / "rows.csv", "x", values))

    assert sum("has a unit" in note for note in draft.notes) == notes


@pytest.mark.parametrize(("name", "value"), [("job", "co\u202eok"), ("j\u202eob", "cook")])
def test_control_characters_are_left_out_of_a_draft(tmp_path, name, value):
    _, text, _ = drafted(write(tmp_path / "rows.csv", name, ["nurse", value]))

    assert "\u202e" not in text
    assert "U+202E (RIGHT-TO-LEFT OVERRIDE)" in text


def test_a_label_with_a_control_character_is_refused(tmp_path):
    with pytest.raises(JobDraftError, match=r"the label 'job' contains the control character U\+202E"):
        draft_from_rows(write(tmp_path / "rows.csv", "job", ["nurse", "co\u202eok"]), "job")


@pytest.mark.parametrize("rows", ["39,State,Single,no\n51,State,Married,no\n", "x,s,n\nx,y,n\nb,s,w\n"])
def test_a_first_row_that_resembles_the_others_is_not_a_header(tmp_path, rows):
    (tmp_path / "rows.csv").write_text(rows * 5)

    with pytest.raises(TableError, match="has no header row"):
        draft_from_rows(tmp_path / "rows.csv", "y")


def test_names_may_recur_as_values(tmp_path):
    (tmp_path / "rows.csv").write_text("male,smoker,2020,y\n" + "male,smoker,3,1\nfemale,never,4,0\n" * 10)

    assert draft_from_rows(tmp_path / "rows.csv", "y").rows == 20
