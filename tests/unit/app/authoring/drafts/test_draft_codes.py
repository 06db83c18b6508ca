"""Drafts declare missing-value codes, point out Excel serial dates, and choose a privacy unit."""

import json
import shlex

import numpy as np
import pytest
from typer.testing import CliRunner

from node.app.authoring.drafts.job import JobDraftError, draft_from_rows
from node.app.authoring.files.job_toml import read_toml
from node.cli.main import lepton
from node.learning.data.codes import suspected_codes
from node.learning.data.rows import MISSING
from node.learning.data.table import read_rows
from node.learning.spec.families import TREES
from node.learning.spec.job import JobSpec

pytestmark = pytest.mark.tier("ci")

AT = np.arange(300)
AGES = 20 + AT * 7 % 60


def coded(values, *codes):
    """The values, with each code in 10 of the first rows."""
    return [*np.repeat(codes, 10), *values[10 * len(codes) :]]


def table(folder, **columns):
    path = folder / "my rows.csv"
    path.write_text("\n".join(",".join(map(str, row)) for row in [columns, *zip(*columns.values(), strict=True)]))
    return path


def toml_of(draft, **options):
    return read_toml(draft.text(source="rows.csv", out="job.toml", name="a", purpose="b", **options))


def recipe_of(draft):
    return JobSpec.parse(json.dumps(toml_of(draft)["recipe"]).encode()).recipe


@pytest.mark.parametrize("options", [{}, {"family": TREES}, {"event": "died"}])
def test_every_model_declares_all_codes(tmp_path, options):
    columns = {"age": coded(AGES, 998, 999), "pain": coded(1 + AT % 5, -7, -8, -9), "smoker": coded(AT // 7 % 2, 9)}
    path = table(tmp_path, **columns, days=1 + AT * 11 % 400, died=AT % 2)

    recipe = recipe_of(draft_from_rows(path, "days", **options))

    rows = read_rows(recipe, path, labelled=True)
    missing = {name: np.isnan(values) for name, values in rows.numeric.items()}
    missing |= {name: codes == MISSING for name, codes in rows.codes.items()}
    assert [missing[name].sum() for name in columns] == [20, 30, 10]
    assert not suspected_codes(recipe, rows)


@pytest.mark.parametrize(
    ("labels", "classes"),
    [
        (coded(AGES, 999), ()),
        (coded(AT % 2, 9), ("0", "1")),
        (coded(AT % 2, -9), ("0", "1")),
        (coded(1 + AT % 3, 9), ("1", "2", "3")),
        (coded(np.take(["no", "yes"], AT % 2), -9), ("no", "yes")),
        (coded(AT % 2, ""), ()),
    ],
)
def test_rows_with_a_missing_label_are_excluded_and_counted(tmp_path, labels, classes):
    path = table(tmp_path, x=AT % 17 / 2, y=labels)

    draft = draft_from_rows(path, "y")

    recipe = recipe_of(draft)
    assert tuple(recipe.classes) == classes
    assert read_rows(recipe, path, labelled=True).count == draft.rows == 290
    assert "training will exclude 10 of 300 rows, in which y is missing" in draft.notes


def test_an_input_of_nothing_but_codes_is_excluded_with_the_reason(tmp_path):
    draft = draft_from_rows(table(tmp_path, chol=[0] * 300, age=AGES, y=AT % 2), "y")

    assert draft.inputs[0].why_not == "it has nothing but suspected missing-value codes (0)"


def test_a_label_of_nothing_but_codes_is_an_error(tmp_path):
    with pytest.raises(JobDraftError, match="all values are missing; column y has 999 in 300 rows"):
        draft_from_rows(table(tmp_path, x=AGES, y=[999] * 300), "y")


def test_codes_in_a_survival_label_become_options(tmp_path):
    path = table(tmp_path, age=AGES, days=coded(1 + AT, 9999), died=coded(AT % 2, 9, 9))

    draft = draft_from_rows(path, "days", event="died")

    assert draft.options == "--missing days=9999 --missing died=9"
    assert read_rows(recipe_of(draft), path, labelled=True, read_as=draft.read_as).count == 280


def test_serial_dates_are_pointed_out_and_then_drafted_as_dates(tmp_path):
    path = table(tmp_path, admitted=45_000 + AT % 90, salary=45_000 + AT % 70 * 10, y=AT % 7 % 2)

    (note,) = draft_from_rows(path, "y").notes
    converted = draft_from_rows(path, "y", read_as=shlex.split(note)[-1:])

    assert note.startswith("column admitted looks like Excel serial dates (2023-03-15 to 2023-06-12)")
    assert [column.kind for column in converted.inputs] == ["date", "numeric"]


@pytest.mark.parametrize("name", ["patient_id", "USUBJID"])
def test_a_repeating_id_is_the_privacy_unit_and_never_an_input(tmp_path, name):
    draft = draft_from_rows(table(tmp_path, **{name: AT * 37 % 100}, site_id=AT % 3, age=AGES, y=AT % 7 % 2), "y")

    private = toml_of(draft, epsilon=4)

    assert private["privacy"]["unit"] == name
    for job in (private, toml_of(draft)):
        assert [column["name"] for column in job["recipe"]["columns"]] == ["site_id", "age"]


@pytest.mark.parametrize(("persons", "rate"), [(30, 0.04), (100, 0.1), (250, 0.4)])
def test_few_persons_get_a_smaller_learning_rate(tmp_path, persons, rate):
    draft = draft_from_rows(table(tmp_path, patient_id=AT % persons, age=AGES, y=AT % 7 % 2), "y")

    assert toml_of(draft, epsilon=4)["recipe"]["training"]["learning_rate"] == rate


def test_unique_ids_keep_row_level_privacy(tmp_path):
    draft = draft_from_rows(table(tmp_path, patient_id=AT, age=AGES, y=AT % 7 % 2), "y")

    assert "unit" not in toml_of(draft, epsilon=4)["privacy"]


@pytest.mark.tier("release")
def test_the_printed_next_step_runs_with_the_hints_of_the_draft(tmp_path):
    path = table(tmp_path, age=coded(AGES, 555), dose=coded(AGES, 999), y=AT % 7 % 2)
    out, hints = tmp_path / "job.toml", ["--missing", "age=555", "--real", "dose=999"]

    drafted = CliRunner().invoke(lepton, ["job", "new", str(path), "--label", "y", "--out", str(out), *hints])

    check, approve = (shlex.split(line.partition("with: ")[2]) for line in drafted.stdout.splitlines()[:2])
    checked = CliRunner().invoke(lepton, check[1:])
    assert check[-4:] == approve[-4:] == hints
    assert not any("missing" in column for column in read_toml(out.read_text())["recipe"]["columns"])
    assert checked.exit_code == 0
    assert "--real" not in checked.output
