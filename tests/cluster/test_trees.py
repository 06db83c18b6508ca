"""A tree job on four real daemons, one of which is killed between two checkpoints.

The test holds the round open by suspending a worker, so it does not depend on the machine's speed.
"""

import asyncio
import json
from pathlib import Path

import pytest

from node.api import Member
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.learning.spec.modelfile import open_forest, open_model
from node.ledger.contracts.training import JobState
from tests.cluster.test_secure import ORGS, STRAGGLER, VICTIM, WITNESS, site, until, workers_suspended
from tests.tools.tree_jobs import HEADER, trained_locally, tree_job, tree_rows

__all__ = ["site"]

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(400)]

ROUNDS = 100


async def approve(file, seed, id_):
    file.write_text(HEADER + tree_rows(seed))
    async with Member(file.parent) as member:
        await member.jobs.approve(id_.hex(), file)


async def awaited(site, id_):
    async with site.client(VICTIM) as client:
        return (await client.jobs(id_))[0]["awaited"]


async def test_a_daemon_that_is_killed_in_mid_round_does_not_change_the_trees(site, tools):
    await site.start()
    files, job_file = [site.folder(org) / "rows.csv" for org in ORGS], site.root / "job.json"
    job_file.write_text(json.dumps(tree_job(rounds=ROUNDS, held_out=False)))
    async with Member(site.folder(WITNESS)) as member:
        id_ = Digest((await member.jobs.propose(job_file)).transaction)
    await site.same_head()
    await asyncio.gather(*(approve(file, seed, id_) for seed, file in enumerate(files)))

    await until(site, id_, lambda job: job.sums >= 6, "the first trees")
    with workers_suspended(site, STRAGGLER):
        async with asyncio.timeout(60):
            while await awaited(site, id_) != [STRAGGLER]:  # noqa: ASYNC110 no event
                await asyncio.sleep(0.05)
        site.kill(VICTIM)
    site.launch(VICTIM)
    done = await until(site, id_, lambda job: not job.active, "the job to end")

    assert (done.state, done.aggregation.secure, done.chained) == (JobState.DONE, True, True)
    await site.same_head()
    models = set()
    for org in ORGS:
        async with site.client(org) as client:
            models.add(await asyncio.to_thread(Path((await client.jobs(id_))[0]["model_path"]).read_bytes))
    (model,) = models
    assert open_forest(model)[1].rounds == ROUNDS
    assert open_model(model)[1] == trained_locally(model, files)
    inputs = [Folder(site.folder(org)).inputs for org in ORGS]
    tools.wait_for(
        lambda: {path.suffix for folder in inputs for path in folder.iterdir()} == set(), "the states to be deleted"
    )
