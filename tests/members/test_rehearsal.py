"""A rehearsal gives the results and the refusals of a study on members."""

import asyncio

import pytest

from node.analytics.data.choices import NO_CHOICES
from node.analytics.errors import Blocked
from node.analytics.spec.descriptive import Count, Crosstab, Table1
from node.analytics.spec.query import Analysis
from node.analytics.worker.rehearsal import LocalStudy
from tests.tools.study_cluster import PLAN, study_cluster

COHORTS = {"all": {}, "few": {"where": ("age >= 97",)}}
QUERIES = (Count(), Crosstab(row="sex", column="disease"), Table1(variables=("sex",), by="site"), Count(cohort="few"))


def rehearsed(study, query):
    try:
        return study.answer(Analysis(study.plan, query, study.sites)), None
    except Blocked as blocked:
        return None, (blocked.rule, str(blocked))


@pytest.mark.parametrize("disclosure", ["guarded", "exact"])
async def test_answers_and_refusals_equal_those_of_members(disclosure):
    async with study_cluster() as studies:
        await studies.propose(PLAN | {"disclosure": disclosure, "cohorts": COHORTS})
        for org in studies.owners:
            await studies.approve(org, choices={"accept_exact": disclosure == "exact"})
        paths = {org: studies.cluster[org].folder.root / "rows.csv" for org in studies.owners}
        study = await asyncio.to_thread(LocalStudy, studies.plans[studies.id][0], paths, NO_CHOICES, ())

        for query in QUERIES:
            final = await studies.run(query)
            result, refusal = await asyncio.to_thread(rehearsed, study, query)

            if final["result"] is not None:
                del final["result"]["data_tag"]  # It derives from the daemons' keys.
            assert result == final["result"]
            assert refusal == ((final["rule"], final["message"]) if query.cohort == "few" else None)
