"""A secure job with differential privacy on four real daemons, one of which is killed in mid-round.

The test holds the round open by suspending processes, so it does not depend on the machine's speed.
"""

import asyncio
import json
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from node.api import Member
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, Phase, job
from tests.tools.forking.client import children

pytestmark = pytest.mark.timeout(400)

ORGS = WITNESS, VICTIM, STRAGGLER, GATE = "east", "north", "south", "west"
WAIT_S = 150
EPSILON = 4
JOB = {
    "name": "secure and private",
    "purpose": "tests",
    "rounds": 2,
    "aggregation": {"secure": True},
    "privacy": {"epsilon": EPSILON},
    "recipe": {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age", "range": [18, 110]}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 2, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 0.5},
        "seed": 0,
    },
}


@pytest.fixture
def site(tmp_path_factory, tools):
    site = tools.Site(tmp_path_factory.mktemp("net"), ORGS)
    try:
        site.found("secure")
        yield site
    finally:
        processes = site.daemons()
        site.stop()
        tools.wait_for(lambda: not tools.alive(processes), "the workers to exit with their daemons")
    tools.assert_clean(site.logs())


@contextmanager
def workers_suspended(site, org):
    """The member keeps voting and serving, but cannot train."""
    workers = children(psutil.Process(site.pid(org)))
    assert workers
    try:
        for worker in workers:
            worker.suspend()
        yield
    finally:
        for worker in workers:
            worker.resume()


async def add_budgeted_data(site, org, rows):
    file = site.root / f"{org}.csv"
    file.write_text("age,ill\n" + "".join(f"{30 + at % 60},{int(at % 60 > 25)}\n" for at in range(rows)))
    async with Member(site.folder(org)) as member:
        await member.data.add(file, "patients", label="ill", purpose="tests")
        await member.privacy.set_budget("patients", epsilon=8)


async def approve(site, org, id_):
    async with Member(site.folder(org)) as member:
        await member.jobs.approve(id_.hex(), data_set="patients")


async def until(site, id_, holds, what):
    """Wait until `holds` is true of the job on the witness's ledger, and return the job."""

    def read():
        with site.reading(WITNESS) as reader:
            return job(view(reader, "training"), id_)

    await site.until(lambda _: holds(read()), what, WAIT_S, [WITNESS])
    return read()


def committed(number, *orgs):
    def holds(found):
        record = found.current
        return record and record.training_round == number and {one.org for one in record.commitments} >= set(orgs)

    return holds


def job_secrets(site, id_):
    """The names of the job's keys, updates and shares, by member."""
    names = {org: [path.name for path in Folder(site.folder(org)).inputs.glob(f"{id_.hex()}*")] for org in ORGS}
    return {org: found for org, found in names.items() if found}


async def test_a_secure_private_job_survives_a_daemon_that_is_killed_in_mid_round(site, tools):
    await site.start()
    await asyncio.gather(*(add_budgeted_data(site, org, 200 + 70 * at) for at, org in enumerate(ORGS)))
    file = site.root / "job.json"
    file.write_text(json.dumps(JOB))
    async with Member(site.folder(WITNESS)) as member:
        id_ = Digest((await member.jobs.propose(file, deadline_ms=1_000 * WAIT_S)).transaction)
    await site.same_head()

    # Round 0 waits for the gate until the straggler's worker is suspended. Round 1 then waits for the straggler.
    await approve(site, GATE, id_)
    site.pause(GATE)
    await asyncio.gather(*(approve(site, org, id_) for org in (WITNESS, VICTIM, STRAGGLER)))
    await until(site, id_, committed(0, STRAGGLER), "the straggler's worker to read its data")
    with workers_suspended(site, STRAGGLER):
        site.resume(GATE)
        before = await until(site, id_, committed(1, WITNESS, VICTIM, GATE), "three masked updates")
        site.kill(VICTIM)
    await until(site, id_, lambda found: found.current.phase is Phase.REDUCING, "the exchange of leaves and shares")
    assert all(f"{id_.hex()}.key" in job_secrets(site, id_)[org] for org in ORGS)
    site.launch(VICTIM)
    done = await until(site, id_, lambda found: not found.active, "the job to end")

    assert (done.state, done.aggregation.secure, done.terms.minimum) == (JobState.DONE, True, 3)
    rounds = [site.training_round(WITNESS, id_, number) for number in (1, 2)]
    assert [record.candidates for record in rounds] == [ORGS, ORGS]
    assert set(before.current.commitments) < set(rounds[0].commitments), "the victim's first update was used"
    await site.same_head()
    models = set()
    for org in ORGS:
        async with site.client(org) as client, asyncio.timeout(WAIT_S):
            while not (path := (await client.jobs(id_))[0]["model_path"]):  # noqa: ASYNC110 files give no event
                await asyncio.sleep(0.05)
        assert Path(path).is_relative_to(site.folder(org))
        models.add(await asyncio.to_thread(Path(path).read_bytes))
        async with Member(site.folder(org)) as member:
            (budget,) = await member.privacy.show("patients")
        assert [(charge["job"], charge["epsilon"]) for charge in budget["charges"]] == [(id_.hex(), EPSILON)]
        assert budget["spent_epsilon"] == EPSILON
    assert len(models) == 1
    tools.wait_for(lambda: not job_secrets(site, id_), "the job's keys, updates and shares to be deleted")
