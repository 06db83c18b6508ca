"""`--spend` without a network: how it is read, and a private plan on one's own file."""

import json

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.api.spending import Spending
from node.authoring.files.studyfile import read_study_file
from node.cli.main import lepton
from tests.tools.private_registry import STUDY, write_registry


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
