"""Starts each kind of job, and compares its result with one that is computed from the pooled rows."""

import json
from pathlib import Path

import numpy as np

from node.analytics.spec.descriptive import Table1
from node.analytics.spec.formula.models import glm_query
from node.base.ml.accounting import cost_of
from node.base.types import Digest
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.trees.boosting import sums_max
from node.ledger.contracts import privacy, studies, training
from tests.tools.chained_jobs.world import World
from tests.tools.proposals import proposal
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import Studies, rows_of, write_rows
from tests.tools.training_search.oracles import require
from tests.tools.tree_jobs import HEADER, trained_locally, tree_recipe, tree_rows

EPSILON = 4.0
LIMIT = cost_of(EPSILON)
PRIVATE_ROWS = 200
PRIVATE_QUERY = Table1(variables=("age",), cost=LIMIT // 2)
PRIVATE_PLAN = {
    "disclosure": "private",
    "epsilon": EPSILON,
    "columns": {"age": {"kind": "numeric", "range": (18.0, 100.0)}},
    "cohorts": {"all": {}},
}


class Workload:
    """A linear regression in a guarded study."""

    def __init__(self, world: World, scratch: Path) -> None:
        self.world = world
        self.scratch = scratch
        self.net = Studies(world)

    async def start(self) -> Digest:
        """Returns the job's id, once it needs no further call from a person."""
        await self.approve_study()
        return await self.net.ask(glm_query("age ~ sex + disease", self.net.plans[self.net.id][0]))

    async def approve_study(self) -> None:
        await self.net.start()

    async def check(self, job: training.JobView, *, is_steered: bool) -> None:
        """Raise `Violation` unless a job that has not failed has the right result.

        `is_steered` says that a member has chosen an unsealed total.
        """
        rows = [row for org in self.net.owners for row in rows_of(org)]
        design = np.array([(1, sex == "M", disease) for _, _, sex, disease in rows], float)
        expected = np.linalg.lstsq(design, np.array([row[0] for row in rows], float))[0]
        result = await self._result(job)
        estimates = [term["estimate"] for term in result["terms"]]
        require(result["rows"] == len(rows), f"the result has {result['rows']} rows instead of {len(rows)}")
        require(np.allclose(estimates, expected, rtol=1e-9), f"the estimates are {estimates} instead of {expected}")

    async def _result(self, job: training.JobView) -> dict:
        outcome = await self.net.result(job.id)
        require(outcome["result"], f"the result was withheld: {outcome['message']}")
        return outcome["result"]


class _Exact(Workload):
    """The same regression in an exact study."""

    async def approve_study(self) -> None:
        await self.net.propose({"disclosure": "exact"})
        for org in self.net.owners:
            await self.net.approve(org, choices={"accept_exact": True})


class _Vetoed(Workload):
    """The same regression, for which m1 has too few rows."""

    async def approve_study(self) -> None:
        write_rows(self.world["m1"], rows_of("m1")[:6])
        await self.net.start({"per_site_rules": True})

    async def check(self, job: training.JobView, *, is_steered: bool) -> None:
        summary = await self.net.ended(job.id)
        require((summary["state"], job.sums) == ("withheld", 1), "the query went on despite a veto")


class _Private(Workload):
    """A private Table 1, which draws noise for each of its sums."""

    async def start(self) -> Digest:
        net = self.net
        for org in net.owners:
            rows = "".join(f"{20 + at % 60},{org}\n" for at in range(PRIVATE_ROWS))
            await add_rows(self.world, f"{org}/people", "age,site\n" + rows, self.scratch)
            await net.submit(org, privacy.NAME, "set-budget", privacy.SetBudget(f"{org}/people", LIMIT, "1e-05"))
        await net.propose(PRIVATE_PLAN, studies.PrivacyLimit(LIMIT, None))
        for org in net.owners:
            await net.approve(org, "", data_set=f"{org}/people")
        return await net.ask(PRIVATE_QUERY)

    async def check(self, job: training.JobView, *, is_steered: bool) -> None:
        result = await self._result(job)
        error = sum(result["counts"]) - PRIVATE_ROWS * len(self.net.owners)
        require(abs(error) < 7 * result["noise_sd"], f"the count is off by {error}")
        for org in self.net.owners:
            spent = privacy.spent(self.world[org].up.store.state, f"{org}/people")
            require(spent == PRIVATE_QUERY.cost, f"{org} was charged {spent} instead of {PRIVATE_QUERY.cost}")


class _Trees(Workload):
    """Two boosted trees."""

    async def start(self) -> Digest:
        owners = self.net.owners
        recipe = json.dumps(tree_recipe(n_estimators=2)).encode()
        terms = training.JobTerms("trees", "tests", owners, sums_max(JobSpec.parse(recipe).recipe), len(owners), recipe)
        call = proposal(terms, training.exact_options(len(owners)).aggregation, exact=True, chained=True)
        id_ = await self.net.submit(owners[0], training.CONTRACT, *call)
        for seed, org in enumerate(owners):
            self._file(org).write_text(HEADER + tree_rows(seed))
            outcome = await self.world[org].up.backend.approve(id_, self._file(org).name, "", b"")
            assert outcome.accepted, outcome.reason
        await self.world.until_height(outcome.height)
        return id_

    async def check(self, job: training.JobView, *, is_steered: bool) -> None:
        paths = [member.up.training.results.result_path(job) for member in self.world.running]
        require(all(paths), "a member lacks the model")
        models = {path.read_bytes() for path in paths}
        require(len(models) == 1, "members have different models")
        (model,) = models
        pooled = trained_locally(model, list(map(self._file, self.net.owners)))
        require(is_steered or open_model(model)[1] == pooled, "the trees are not those of the pooled rows")

    def _file(self, org: str) -> Path:
        return self.world[org].folder.root / "trees.csv"


WORKLOADS = {"guarded": Workload, "exact": _Exact, "vetoed": _Vetoed, "private": _Private, "trees": _Trees}
