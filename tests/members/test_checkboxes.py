"""Members that write a checkbox differently get the results of explicit yes and no."""

import pytest

from tests.members.test_missing_codes import model_of
from tests.tools.coded_rows import LOGISTIC, TREES, job_of
from tests.tools.study_cluster import study_cluster
from tests.tools.tree_jobs import tree_members

pytestmark = pytest.mark.tier("release")

SPELLINGS = {"m1": ("x", ""), "m2": ("1", "0"), "m3": ("", "")}
"""m3 has no smokers."""


def rows(yes, no):
    lines = (f"{30 + at * 11 % 53},{yes if at % 3 == 0 else no},{int(at % 6 == 0 or at % 5 == 0)}" for at in range(120))
    return "\n".join(["age,smoker,ill", *lines])


@pytest.mark.parametrize("recipe", [LOGISTIC, TREES], ids=["logistic", "trees"])
async def test_a_job_trains_the_model_of_explicit_values(tmp_path, recipe):
    explicit, models = {"m1": ("true", "false"), "m2": ("true", "false"), "m3": ("false", "false")}, []
    async with tree_members(tmp_path, 3) as network:
        for spellings, options in ((explicit, {}), (SPELLINGS, {"checkbox": True})):
            for org, spelling in spellings.items():
                network.files[org].write_text(rows(*spelling))
            columns = [{"kind": "numeric", "name": "age"}, {"kind": "boolean", "name": "smoker"} | options]
            terms = job_of(recipe | {"columns": columns, "held_out": False})
            if recipe is LOGISTIC:
                # Masked updates are dithered, so two jobs would differ in their last digits.
                terms["aggregation"] = {"secure": False}
            job = await network.run(terms, accept=["updates-unmasked"])
            models.append(model_of(job)[1])

    assert models[0] == models[1]


async def test_a_study_counts_empty_cells_as_no():
    columns = {
        "smoker": {"kind": "categorical", "levels": ("no", "yes"), "checkbox": True},
        "ill": {"kind": "categorical", "levels": ("0", "1")},
    }
    async with study_cluster(3, analyst=False) as net:
        await net.propose({"columns": columns, "cohorts": {"all": {}}})
        for org, spelling in SPELLINGS.items():
            (net.cluster[org].folder.root / "marks.csv").write_text(rows(*spelling))
            await net.approve(org, "marks.csv")

        async with net.cluster["m1"].connect() as owner:
            result = await owner.stats.crosstab("smoker", "ill", study=net.id.hex())

    assert [[cell.value for cell in row[1:3]] for row in result.report.tables[0].rows[:2]] == [[208, 72], [32, 48]]
    assert "smoker (an empty cell counts as no)" in result.text()
