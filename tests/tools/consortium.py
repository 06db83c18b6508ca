"""What a consortium does, and what that costs each member. The scenarios run with `run_on_virtual_cores`."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np

from node.analytics.spec.descriptive import Count, Crosstab
from node.analytics.spec.regression import Glm, Variable
from node.analytics.sums.computation import Computation
from node.analytics.sums.procedure import Size, Sum
from node.app.authoring.files.jobfile import read_proposal
from node.base.types import PROTOCOL_VERSION, Digest
from node.edge.rpc import Outcome, StudyOptions
from node.engine.training.algorithms import statistics
from node.learning.spec.families import TABULAR, TREES, Family
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from tests.tools.consortium_rows import (
    COVARIATES,
    PLAN,
    TABLE_FILE,
    auc_on_new_rows,
    drafted_job,
    require_pooled_fit,
    site_table,
)
from tests.tools.study_cluster import Studies
from tests.tools.virtual_cores import CoreCluster, on_core

REGRESSION = Glm(
    response=Variable(column="ill"), terms=tuple((Variable(column=name),) for name in COVARIATES), family="binomial"
)
TABLE = Crosstab(row="ill", column="sex")
WAIT_S = 3_600


@contextmanager
def costs(cluster: CoreCluster) -> Iterator[dict[str, float]]:
    """Afterwards, the dictionary has the blocks and virtual seconds that passed, and the costs per member."""
    loop, members, spent = cluster.clock, len(cluster.members), {}
    counts, height, seconds, cpu_s = cluster.counts.copy(), cluster["m1"].height, loop.time(), loop.cpu_s
    yield spent
    spent["blocks"] = cluster["m1"].height - height
    spent["frames"] = (cluster.counts["frames"] - counts["frames"]) / members
    spent["syncs"] = (cluster.counts["syncs"] - counts["syncs"]) / members
    spent["sent_kb"] = (cluster.counts["bytes"] - counts["bytes"]) / members / 1_000
    spent["cpu_s"] = (loop.cpu_s - cpu_s) / members
    spent["virtual_s"] = loop.time() - seconds


async def start_study(cluster: CoreCluster, disclosure: str = "exact") -> Studies:
    """A study of `site_rows` that all members have approved."""
    net = Studies(cluster)
    _write_tables(cluster)
    await net.propose(PLAN | {"disclosure": disclosure}, quota=100_000)
    options = StudyOptions(TABLE_FILE, choices={"accept_exact": disclosure == "exact"})
    await _accepted(cluster, {org: net.calls(org).approve(net.id, options) for org in net.owners})
    return net


async def run_query(net: Studies, query: Any) -> tuple[dict[str, Any], dict[str, float]]:
    """A query's result, and its costs from the analyst's call until all members know that it has ended."""
    with costs(net.cluster) as spent:
        id_ = await net.ask(query)
        job = await until(net.cluster, id_, lambda job: False)
        result = await on_core(net.analyst, net.calls(net.analyst).result(id_))
    assert result["result"], result["message"]
    return result["result"], spent | {"sums": job.sums}


async def regression(cluster: CoreCluster) -> dict[str, float]:
    """The costs of a logistic regression with five coefficients."""
    result, spent = await run_query(await start_study(cluster), REGRESSION)
    require_pooled_fit([term["estimate"] for term in result["terms"]], len(cluster.members))
    return spent


async def warm_up(cluster: CoreCluster) -> None:
    """Load the code that the other scenarios need."""
    await regression(cluster)
    await tree_job(cluster, trees=1)
    await secure_job(cluster, rounds=2, absent=0)


async def long_query(cluster: CoreCluster, sums: int) -> dict[str, float]:
    """The costs of that regression when this many more sums of the same size follow it."""
    rounds, rounds_max = Computation._exact_rounds, Computation.rounds_max.fget

    def longer(computation, *arguments):
        result = yield from rounds(computation, *arguments)
        for _ in range(sums):
            yield Sum(Size(reals=21), lambda frame: ((), np.ones(21)))
        return result

    with (
        patch.object(statistics, "_computation", cache(statistics._computation.__wrapped__)),
        patch.object(Computation, "_exact_rounds", longer),
        patch.object(Computation, "rounds_max", property(lambda computation: rounds_max(computation) + sums)),
    ):
        return (await run_query(await start_study(cluster), REGRESSION))[1]


async def aged_table(cluster: CoreCluster, queries: int) -> tuple[dict[str, float], dict[str, float]]:
    """The costs of a crosstab in a new guarded study, and after this many further queries. Each is a median of five."""
    net = await start_study(cluster, "guarded")

    async def median() -> dict[str, float]:
        # Each query is cleaned up once more ten seconds after its end, which the table must not pay for.
        await asyncio.sleep(30)
        runs = [(await run_query(net, TABLE))[1] for _ in range(5)]
        return sorted(runs, key=lambda spent: spent["cpu_s"])[2]

    new = await median()
    for number in range(queries):
        await run_query(net, Count() if number % 2 else TABLE)
    return new, await median()


async def tree_job(cluster: CoreCluster, trees: int) -> dict[str, float]:
    """The costs of a drafted tree job, from its proposal to its model."""
    with costs(cluster) as spent:
        job = await _done(cluster, await _start_job(cluster, TREES, trees))
    return spent | {"sums": job.sums, "auc": _auc(cluster, job)}


async def secure_job(cluster: CoreCluster, rounds: int, absent: int) -> dict[str, float]:
    """The costs of a drafted secure FedAvg job in which some members are killed when the second round opens.

    `others_dropped` counts how often a running member was missing from a round's sum.
    """
    killed = list(cluster.members)[1 :: len(cluster.members) // absent][:absent] if absent else []
    with costs(cluster) as spent:
        id_ = await _start_job(cluster, TABULAR, rounds)
        await until(cluster, id_, lambda job: job.training_round == 2)
        for org in killed:
            await cluster.kill(org)
        job = await _done(cluster, id_)
    assert job.options.aggregation.secure
    # A further round only evaluates the last model.
    records = list(training.training_rounds(view(cluster["m1"].up.store.state, training.CONTRACT), id_))[:rounds]
    dropped = sum(member.org not in record.candidates for record in records for member in cluster.running)
    return spent | {
        "others_dropped": dropped,
        "last_contributors": len(records[-1].candidates),
        "auc": _auc(cluster, job),
    }


async def _start_job(cluster: CoreCluster, family: Family, rounds: int) -> Digest:
    _write_tables(cluster)
    file = drafted_job(cluster["m1"].folder.root / TABLE_FILE, family)
    proposal = read_proposal(file, count=len(cluster.members), protocol=PROTOCOL_VERSION, rounds=rounds)
    submit = cluster["m1"].up.backend.submit(training.CONTRACT, *proposal.call(PROTOCOL_VERSION), WAIT_S)
    (proposed,) = await _accepted(cluster, {"m1": submit})
    id_ = Digest(proposed.transaction)
    await _accepted(cluster, {one.org: one.up.backend.approve(id_, TABLE_FILE, "", b"") for one in cluster.running})
    return id_


async def _done(cluster: CoreCluster, id_: Digest) -> training.JobView:
    job = await until(cluster, id_, lambda job: False)
    assert job.state is training.JobState.DONE, job.reason
    return job


def _auc(cluster: CoreCluster, job: training.JobView) -> float:
    return auc_on_new_rows(Path(cluster["m1"].up.backend.jobs(job.id)[0]["model_path"]))


def _write_tables(cluster: CoreCluster) -> None:
    for number, member in enumerate(cluster.running):
        (member.folder.root / TABLE_FILE).write_text(site_table(number))


async def until(cluster: CoreCluster, id_: Digest, holds: Callable[[training.JobView], bool]) -> training.JobView:
    """Wait until a condition holds for a job or query at m1, or it has ended at all running members."""
    member, height = cluster["m1"], None
    async with asyncio.timeout(WAIT_S):
        while True:
            await cluster.until(lambda: member.height != height, WAIT_S)  # noqa: B023 used before it changes
            height, job = member.height, training.job(view(member.up.store.state, training.CONTRACT), id_)
            if holds(job):
                return job
            if not job.active and job.state is not training.JobState.PROPOSED:
                await cluster.until_height(height, WAIT_S)
                return job


async def _accepted(cluster: CoreCluster, calls: Mapping[str, Awaitable[Outcome]]) -> list[Outcome]:
    """Run the members' calls at the same time, and wait until all members have their blocks."""
    outcomes = await asyncio.gather(*(on_core(org, call) for org, call in calls.items()))
    assert all(outcome.accepted for outcome in outcomes), [outcome.reason for outcome in outcomes]
    await cluster.until_height(max(outcome.height for outcome in outcomes), WAIT_S)
    return outcomes
