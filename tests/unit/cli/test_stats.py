"""`lepton stats --data`, `lepton.local_stats` and `lepton study new`, which need no member."""

import json
import subprocess
import sys
from types import SimpleNamespace

import numpy as np
import pytest
from scipy.stats import linregress
from typer.testing import CliRunner

import lepton
from node.base.errors import EXPLAINED
from node.cli.main import lepton as application
from tests.tools.trial_rows import HEADER, trial_rows, write_trial

pytestmark = pytest.mark.tier("ci")

ROWS = trial_rows(1)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_trial(tmp_path / "rows.csv", ROWS)
    return tmp_path


def run(*words):
    return CliRunner().invoke(application, words)


def stats(*words):
    done = run("stats", *words, "--data", "rows.csv", "--json")
    assert done.exit_code == 0, repr(done.exception)
    return json.loads(done.stdout)


def test_a_local_regression_uses_the_complete_cases_and_saves_every_format(folder):
    age, cholesterol = np.array([(row[0], row[3]) for row in ROWS if row[3] != ""]).T
    names = [f"fit.{suffix}" for suffix in ("csv", "xlsx", "svg", "html", "txt", "json")]

    fit = stats("glm", "cholesterol ~ age", *(word for name in names for word in ("--out", name)))

    expected, slope = linregress(age, cholesterol), fit["terms"][1]
    assert (fit["rows"], fit["excluded"], fit["id"]) == (180, 20, None)
    assert [slope[key] for key in ("estimate", "std_error", "p")] == pytest.approx(
        [expected.slope, expected.stderr, expected.pvalue]
    )
    assert {path.name for path in folder.iterdir()} == {"rows.csv", *names}
    assert json.loads((folder / "fit.json").read_text()) == fit


def test_the_first_line_has_the_rows_used_and_counts_the_warnings(folder):
    write_trial(folder / "split.csv", [(age, int(age > 50)) for age in range(30, 70)], ("age", "disease"))

    clean = run("stats", "count", "--data", "rows.csv")
    separated = run("stats", "glm", "disease ~ age", "--family", "binomial", "--data", "split.csv")

    assert clean.stdout.startswith("The query used 200 rows. There are no warnings.\n")
    assert separated.stdout.startswith(f"The query used 40 rows. Read the {separated.stdout.count('Warning:')} warning")


def test_options_select_the_reference_the_missing_codes_and_a_drafts_cohort(folder):
    assert run("study", "new", "rows.csv").exit_code == 0
    with (folder / "study.toml").open("a") as file:
        file.write('older = { where = ["age >= 65"] }\n')

    fit = stats("glm", "disease ~ arm", "--family", "binomial", "--ref", "arm=drug")
    older = stats("histogram", "cholesterol", "--study", "study.toml", "--cohort", "older")
    coded = stats("histogram", "age", "--missing", "age=50", "--missing", "days=1")

    assert [term["name"] for term in fit["terms"]] == ["(Intercept)", "armcontrol"]
    assert older["rows"] == sum(row[0] >= 65 and row[3] != "" for row in ROWS)
    assert coded["rows"] == sum(row[0] != 50 for row in ROWS)
    assert "--force" in str(run("study", "new", "rows.csv").exception)


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["table1", "cholestrol"], "cholesterol"),
        (["glm", "disease ~ agee"], "Did you mean age?"),
        (["count", "--out", "count.pdf"], "unsupported extension"),
        (["count", "--out", "absent/count.csv"], "there is no folder absent"),
        (["count", "--out", "rows.csv"], "would replace the data"),
        (["count", "--cohort", "older"], "add --study"),
        (["count", "--missing", "agee=0"], "did you mean 'age'"),
        (["crosstab", "", "sex"], "invalid query"),
        (["glm", "age ~ arm", "--ref", "arm"], "write COLUMN=LEVEL"),
        (["glm", "age ~ arm", "--ref", "arm=drug", "--ref", "arm=control"], "choose one"),
    ],
)
def test_a_mistake_is_explained(words, message):
    error = run("stats", *words, "--data", "rows.csv").exception

    assert isinstance(error, EXPLAINED)
    assert message in str(error)


@pytest.mark.parametrize("words", [["table1", "charge"], ["glm", "age ~ charge"]])
def test_a_repeated_column_name_lists_all_its_columns(folder, words):
    (folder / "twice.csv").write_text("charge,age,charge\n1.5,61,2.5\n3.5,47,4.5\n")

    error = run("stats", *words, "--data", "twice.csv").exception

    assert isinstance(error, EXPLAINED)
    assert "charge (column 1)" in str(error)
    assert "charge (column 3)" in str(error)


def test_the_output_file_is_checked_before_the_member_is_asked():
    assert "unsupported extension" in str(run("stats", "count", "--out", "count.pdf").exception)


def test_a_files_own_site_column_is_not_mistaken_for_the_data_owners(folder):
    write_trial(folder / "rows.csv", ROWS, ["site" if name == "arm" else name for name in HEADER])

    assert "rename the column" in str(run("stats", "glm", "age ~ site", "--data", "rows.csv").exception)


def test_separation_prints_the_result_and_fails(folder):
    write_trial(folder / "rows.csv", [(age, int(age > 50)) for age in range(30, 70)], ("age", "disease"))

    done = run("stats", "glm", "disease ~ age", "--family", "binomial", "--data", "rows.csv", "--json")

    assert json.loads(done.stdout)["converged"] is False
    assert "did not converge" in str(done.exception)


def test_a_result_displays_and_converts_to_a_data_frame(monkeypatch):
    result = lepton.local_stats("rows.csv").km("days", "died", by="arm")

    assert "<svg" in result._repr_html_()
    assert "Rows used: 200" in repr(result)
    monkeypatch.setitem(sys.modules, "pandas", None)
    with pytest.raises(ImportError, match="pip install pandas"):
        result.to_pandas()
    monkeypatch.setitem(sys.modules, "pandas", SimpleNamespace(DataFrame=lambda rows, columns: (rows, columns)))
    rows, columns = result.to_pandas()
    assert (rows[0][1], len(rows[0])) == (sum(row[2] == "control" for row in ROWS), len(columns))


@pytest.mark.tier("release")
def test_the_commands_start_without_numpy_and_run_without_torch():
    program = (
        "import sys, node.cli.statistics.stats, node.cli.studies.actions, node.cli.main\n"
        "assert not {'numpy', 'pyarrow'} & sys.modules.keys()\n"
        "import node.api.stats, node.api.studies\n"
        "assert not {'pyarrow', 'scipy'} & sys.modules.keys()\n"
        "node.cli.main.lepton(['stats', 'glm', 'age ~ sex', '--data', 'rows.csv'], standalone_mode=False)\n"
        "assert 'torch' not in sys.modules"
    )

    done = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr


@pytest.mark.tier("release")
def test_a_local_query_stops_on_a_code_in_its_own_columns(folder):
    write_trial(folder / "rows.csv", [(999, *row[1:]) if at % 10 == 1 else row for at, row in enumerate(ROWS)])

    def mean_age(*options):
        return stats("glm", "age ~ 1", *options)["terms"][0]["estimate"]

    ages = [row[0] for at, row in enumerate(ROWS) if at % 10 != 1]
    assert "column age has 999 in 20 rows" in str(run("stats", "table1", "age", "--data", "rows.csv").exception)
    assert stats("table1", "days")["rows"] == len(ROWS)
    assert mean_age("--missing", "age=999") == pytest.approx(np.mean(ages))
    assert mean_age("--real", "age=999") == pytest.approx(np.mean([*ages, *[999] * 20]))
    assert "where the value is a number" in str(
        run("stats", "count", "--data", "rows.csv", "--real", "age=x").exception
    )


def test_a_local_query_matches_column_names_as_an_approval_does():
    histogram = stats("histogram", "AGE", "--missing", "AGE=50")

    assert histogram["rows"] == sum(row[0] != 50 for row in ROWS) < len(ROWS)


def test_a_finding_stops_a_local_query_and_a_draft_until_it_is_accepted(folder):
    rows = [(3 + at * 1.5, 100 + at * 7) for at in range(20)]
    rows.append(tuple(map(sum, zip(*rows, strict=True))))
    (folder / "rows.csv").write_text("dose,cost\n" + "".join(f"{dose},{cost}\n" for dose, cost in rows))

    for words in (("stats", "count", "--data", "rows.csv"), ("study", "new", "rows.csv")):
        assert "add --accept possible-total" in str(run(*words).exception)
    assert not (folder / "study.toml").exists()

    assert stats("count", "--accept", "possible-total")["rows"] == 21
    assert lepton.local_stats("rows.csv", accept=["possible-total"]).count().json["rows"] == 21
    assert run("study", "new", "rows.csv", "--accept", "possible-total").exit_code == 0


@pytest.mark.parametrize(
    ("options", "code", "remedy"),
    [
        ((), "repeated-persons", ("--disclosure", "exact")),
        (("--disclosure", "private", "--epsilon", "4"), "study-needs-unit", ("--unit", "patient_id")),
    ],
)
def test_a_draft_stops_if_its_protection_counts_rows_but_persons_repeat(folder, options, code, remedy):
    (folder / "rows.csv").write_text("patient_id,dose\n" + "".join(f"{at // 4},{at % 17}.5\n" for at in range(120)))

    assert f"add --accept {code}:patient_id" in str(run("study", "new", "rows.csv", *options).exception)
    assert run("study", "new", "rows.csv", *options, *remedy).exit_code == 0
