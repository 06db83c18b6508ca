"""The refusals of studies and queries have remedies that the reader can follow."""

import pytest

from node.analytics.data.amending import fit_to_data
from node.analytics.data.reading import read_rows
from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import parse_plan
from node.api.errors import InvalidArgument
from node.api.statistics.spending import Spending, why_spend_needed, why_unaffordable
from node.base.messages import Remedy
from node.tables import file_source
from node.web.i18n import Translations

LIMIT = 100_000
PLAN = {
    "columns": {"a=b": {"kind": "numeric"}, "arm": {"kind": "categorical", "levels": ["A", "B"]}},
    "cohorts": {"all": {}},
}


def study_with(remaining):
    privacy = {"limit": LIMIT, "remaining": remaining, "spent": LIMIT - remaining, "remaining_share": remaining / LIMIT}
    return {"id": "ab" * 32, "privacy": privacy}


@pytest.fixture
def unfit_table(tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text("a=b,arm\n" + "".join(f"{age},A\n" for age in range(20, 80)) + "999,C\n" * 7)
    return file_source(path)


@pytest.mark.parametrize(("remaining", "shares"), [(LIMIT, ["10%"]), (2_349, ["2.34%"]), (5, [])])
def test_the_suggested_share_is_affordable(remaining, shares):
    remedies = why_spend_needed(study_with(remaining)).remedies

    assert [remedy.value for remedy in remedies if remedy.argument == "spend"] == shares


def test_an_exceeded_budget_suggests_what_remains():
    assert why_unaffordable(study_with(29_400), LIMIT).remedies == (Remedy("spend", "29.4%"),)


def test_options_to_remove_are_marked():
    with pytest.raises(InvalidArgument) as refusal:
        Spending("1%", dry_run=True).reject("it is exact")

    assert refusal.value.message.remedies == (Remedy("spend"), Remedy("dry_run"))


def test_a_remedy_survives_a_pydantic_validator():
    with pytest.raises(AnalyticsError, match="--range '`a=b`=LOW,HIGH'") as refusal:
        parse_plan(PLAN | {"disclosure": "private", "epsilon": 1, "delta": 1e-5})

    assert refusal.value.message.remedies == (Remedy("ranges"),)


def test_an_amendment_does_not_offer_the_options_of_an_approval_as_its_own(unfit_table):
    _, (note, *_) = fit_to_data(parse_plan(PLAN), unfit_table)

    assert "options of `lepton study approve`" in note
    assert note.remedies == ()


def test_undeclared_levels_and_suspected_codes_are_translated(unfit_table):
    with pytest.raises(AnalyticsError) as refusal:
        read_rows(unfit_table, parse_plan(PLAN))

    chinese = Translations("zh").message(refusal.value.message)
    assert "有未声明的类别 'C'" in chinese
    assert "中有 999" in chinese
    assert "疑似缺失值代码" in chinese
