"""The Python client's queries on sites in memory, with a study's rounds and rules."""

from node.analytics.data.cohorts import select_cohort
from node.analytics.queries.local import run_locally
from node.analytics.reports.build import build_report
from node.api.queries import Queries
from tests.unit.analytics.queries.regression.tables import Study


class InMemory(Queries):
    """An exact study, unless `plan` says otherwise. Its methods return reports."""

    def __init__(self, columns, **plan):
        self.study = Study(columns, **{"disclosure": "exact"} | plan)
        self.query = None
        """The last one."""

    async def _run(self, request, study, cohort, spending):
        plan = self.study.plan
        self.query = request.query(plan)
        analysis = self.study.analysis(self.query)
        sites = enumerate(zip(self.study.sites, self.study.frames, strict=True))
        frames = [select_cohort(plan, self.query, frame, at, name=name) for at, (name, frame) in sites]
        return build_report(run_locally(analysis, frames), analysis)

    async def _validate(self, model, study):
        raise NotImplementedError
