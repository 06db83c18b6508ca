"""Neural and tree jobs in every state, with evaluations and continuations."""

import asyncio
import json

from tests.tools.crawl.history.network import HOUR_MS, LENDER, OFFLINE, OWNER, PURPOSE, RECIPIENT, ROWS, WAIT_S, WHY

COLUMNS = [{"kind": "numeric", "name": "age"}, {"kind": "numeric", "name": "score"}]
_SHARED = {"label": "disease", "columns": COLUMNS, "held_out": True, "seed": 0}
NEURAL = {
    **_SHARED,
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
}
TREES = {**_SHARED, "model": {"kind": "trees", "max_depth": 1, "max_bin": 8, "colsample_bytree": 1.0}}
PAIR = (OWNER, RECIPIENT)


def job_text(recipe):
    return json.dumps({"name": "预测", "purpose": PURPOSE, "rounds": 2, "recipe": recipe})


async def finish_jobs(network):
    owner = network[OWNER]
    for name, recipe in (("trees", TREES), ("neural", NEURAL)):
        job = network.ids[name] = await _proposed(network, recipe)
        await _approve(network, job)
        await _until(network, job, "done")
        network.assignments.append(("job", job))

    continued = await _continued(network, "neural")
    await _approve(network, continued)
    await _until(network, continued, "done")
    evaluation = (await network.do(owner.jobs.evaluate(network.ids["neural"], [RECIPIENT]))).id
    await _approve(network, evaluation, [RECIPIENT])
    await _until(network, evaluation, "done")


async def leave_jobs_unstarted(network):
    owner = network[OWNER]
    for recipe in (NEURAL, TREES):
        network.assignments.append(("job", await _proposed(network, recipe)))
        await network.do(network[RECIPIENT].jobs.refuse(await _proposed(network, recipe), WHY))
        await network.do(owner.jobs.withdraw(await _proposed(network, recipe)))
    await _continued(network, "trees")
    await network.do(owner.jobs.evaluate(network.ids["trees"], PAIR))


async def hold_jobs(network):
    """Each pair of members is held in a job. Those behind it stay in preparation, or fail if they are stopped."""
    for recipe, members in ((NEURAL, PAIR), (TREES, (LENDER, OFFLINE))):
        job = await _proposed(network, recipe, members)
        for org in members:
            _hold_training(network, org, job)
        await _approve(network, job, members)
        await _until(network, job, "training")
    for recipe in (NEURAL, TREES):
        await _approve(network, await _proposed(network, recipe))
        stopped = await _proposed(network, recipe)
        await _approve(network, stopped)
        await network.do(network[OWNER].jobs.stop(stopped))


async def _proposed(network, recipe, members=PAIR):
    file = network.file("job.json", job_text(recipe))
    return (await network.do(network[members[0]].jobs.propose(file, participants=members, deadline_ms=HOUR_MS // 6))).id


async def _continued(network, parent):
    job = (await network.do(network[OWNER].jobs.continue_from(network.ids[parent], rounds=1))).id
    network.continuations.add(job)
    return job


async def _approve(network, job, members=PAIR):
    await network.do(asyncio.gather(*(network[org].jobs.approve(job, ROWS) for org in members)))


def _state(network, org, job):
    return network.backend(org).jobs(bytes.fromhex(job))[0]["state"]


async def _until(network, job, state):
    await network.cluster.until(lambda: _state(network, OWNER, job) in (state, "failed"), WAIT_S)
    await network.settle()


def _hold_training(network, org, job):
    """Once the job trains, the member's transactions for it are never sent."""
    engine = network.cluster[org].up.training
    submit = engine._submit

    async def held(contract, method, payload):
        if bytes.fromhex(job) in payload and _state(network, org, job) == "training":
            await asyncio.Event().wait()
        await submit(contract, method, payload)

    engine._submit = held
