"""`--spend` without a network: how it is read, and a private plan on one's own file."""

import json

import pytest
from typer.testing import CliRunner

from node.analytics.reports.numbers import share_text
from node.analytics.spec.descriptive import Count
from node.api import InvalidArgument
from node.api.statistics.spending import Spending, find_paid
from node.app.authoring.files.studyfile import read_study_file
from node.cli.main import lepton
from tests.tools.private_registry import STUDY, write_registry

pytestmark = pytest.mark.tier("ci")


@pytest.fixture
def study(tmp_path):
    (tmp_path / "study.toml").write_text(STUDY)
    return tmp_path / "study.toml"


@pytest.fixture
def stats(tmp_path, study):
    source = ["--data", str(write_registry(tmp_path / "rows.csv", 0, rows=300)), "--study", str(study)]
    return lambda *words: CliRunner().invoke(lepton, ["stats", *words, *source])


def test_percentages_are_rounded_down_so_that_they_fit_the_budget(study):
    plan = read_study_file(study).plan

    costs = [Spending(text).cost(plan) for text in ("0.1%", " 29.9 %", "70%")]

    assert plan.limit - len(costs) < sum(costs) <= plan.limit == Spending("100%").cost(plan)


@pytest.mark.parametrize(
    "spend", ["30", "0.3", 30, 0.3, "", "%", "0%", "-5%", "100.1%", "nan%", "1e1%", "1,5%", "1/2%"]
)
def test_anything_but_a_percentage_is_rejected(study, spend):
    with pytest.raises(InvalidArgument, match="must be a percentage"):
        Spending(spend).cost(read_study_file(study).plan)


@pytest.mark.parametrize("option", [("--spend", "10%"), ("--dry-run",), ("--again",)])
def test_a_file_has_no_budget(stats, option):
    done = stats("count", *option)

    assert done.exit_code
    assert f"remove {option[0]}" in f"{done.output}{done.exception}"


def test_a_private_plan_on_a_file_gives_exact_results_and_says_so(stats):
    count, cox = (
        json.loads(stats(*words, "--json").stdout) for words in (["count"], ["cox", "Surv(days, disease) ~ age"])
    )

    assert (count["rows"], "private" in count) == (300, False)
    assert "it is not private" in count["warnings"][-1]
    assert "The study would reject this query" in cox["warnings"][-1]


def test_a_rehearsal_reads_invalid_cells_as_missing_and_says_that_it_does_not_weight(tmp_path, study, stats):
    with_unit = STUDY.replace("[columns]", 'unit = "id"\n[columns]\nid = { identifier = true }')
    study.write_text(with_unit)
    rows = ["a,30,1,F,0", "a,40,1,F,0", "b,<5,1,M,1", "c,50,1,U,1", ",60,1,M,0"]
    (tmp_path / "rows.csv").write_text("\n".join(["id,age,days,sex,disease", *rows]))

    done = stats("count", "--where", "old > 0", "--where", "sex is not missing", "--derive", "old = age - 1", "--json")

    result = json.loads(done.stdout)
    assert result["rows"] == 3
    for text in ("'<5' don't fit", "'U' don't fit", "not weighted by person", "clips no value"):
        assert text in " ".join(result["warnings"])
    assert not any(advice in done.output for advice in ("--omit", "amend --data"))


@pytest.mark.parametrize("formula", ["days ~ log(age)", "log(age) ~ days", "days ~ I(1 / age)"])
def test_a_rehearsal_leaves_out_undefined_rows_and_counts_them(tmp_path, stats, formula):
    def fit(*others):
        rows = [f"{20 + at},{at * at % 17},F,0" for at in range(30)]
        (tmp_path / "rows.csv").write_text("\n".join(["age,days,sex,disease", *others, *rows]))
        return json.loads(stats("glm", formula, "--json").stdout)

    found, expected = fit("0,3,F,0", "0,4,M,1", ",5,M,1"), fit()

    assert (found["rows"], found["excluded"], found["terms"]) == (30, 3, expected["terms"])
    assert "Left out 2 of 32 rows" in " ".join(found["warnings"])
    assert "Left out" not in " ".join(expected["warnings"])


def test_a_private_study_lists_only_the_queries_that_it_answers(study):
    assert set(read_study_file(study).queries) == {"count", "table1", "crosstab", "histogram", "glm", "km"}


def test_validate_with_spend_gives_the_reason():
    done = CliRunner().invoke(lepton, ["stats", "validate", "3f9a", "--spend", "1%"])

    assert done.exit_code
    assert "cannot run `validate`, because" in f"{done.output}{done.exception}"


def test_what_rounding_leaves_of_a_budget_has_no_exponent():
    assert list(map(share_text, (0, 7.2e-8, 1e-5, 0.3))) == ["0%", "<0.001%", "0.001%", "30%"]


@pytest.mark.parametrize(("where", "is_paid"), [(("sex='F'", "age>=60"), True), (("age > 60", "sex == 'F'"), False)])
def test_reordered_and_respaced_conditions_are_the_same_query(study, where, is_paid):
    plan, spending = read_study_file(study).plan, Spending("1%")
    fields = Count(cost=spending.cost(plan)).model_dump(mode="json")
    common = {"id": "ab" * 32, "analyst": "ada", "sites": {}, "refunded": False, "state": "done"}
    queries = [common | {"query": fields | {"where": each}} for each in (["?"], ["age >= 60", "sex == 'F'"])]
    version = common | {"privacy": {}, "plan": plan.model_dump(mode="json"), "queries": queries}

    assert (find_paid([version], Count(where=where), spending, "ada") is not None) == is_paid
