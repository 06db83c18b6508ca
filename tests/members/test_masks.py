"""A job of three has masks by default, and no member approves one without them unless it accepts that."""

import json

import pytest

from lepton.testing import Network
from node.base.errors import ExplainedError
from node.base.messages import Remedy
from tests.members.test_testing_network import RECIPE, write_sites
from tests.tools.unmasked import ACCEPT_UNMASKED

pytestmark = pytest.mark.tier("ci")


def job_file(folder, **fields):
    file = folder / "job.json"
    file.write_text(json.dumps({"name": "Disease", "purpose": "tests", "rounds": 1, "recipe": RECIPE, **fields}))
    return file


async def known_everywhere(network, outcome):
    await network.wait_until(lambda statuses: all(one["height"] >= outcome.height for one in statuses.values()))
    return outcome.id


async def test_each_approver_must_accept_a_job_of_three_without_masks(tmp_path):
    async with Network(tmp_path, data=write_sites(tmp_path, "abc")) as network:
        proposed = await network["a"].jobs.propose(job_file(tmp_path, minimum=2))
        job = await known_everywhere(network, proposed)

        # The review stops before its question, and the daemon stops a client that shows none.
        for ask in (True, False):
            with pytest.raises(ExplainedError) as stop:
                await network["b"].jobs.approve(job, network.data("b"), ask=ask)
            assert stop.value.message.remedies == (Remedy("accept", "updates-unmasked"),)
        await known_everywhere(network, await network["b"].jobs.approve(job, network.data("b"), accept=ACCEPT_UNMASKED))
        with pytest.raises(ExplainedError, match="no secure aggregation"):
            await network["a"].jobs.approve(job, network.data("a"))

        assert "the job has minimum = 2" in proposed.notes[0]
        assert (await network["a"].jobs.get(job))["approved"] == ["b"]


@pytest.mark.tier("release")
async def test_masks_follow_the_number_of_participants_of_a_continued_job(tmp_path):
    async with Network(tmp_path, data=write_sites(tmp_path, "abc")) as network:
        jobs = network["a"].jobs
        pair = await network.wait_for_job(await network.start_job(job_file(tmp_path), participants=["a", "b"]))
        trio = await network.wait_for_job(await network.start_job(job_file(tmp_path)))

        grown = await jobs.get((await jobs.continue_from(pair["id"], participants=["c"])).id)
        shrunk = await jobs.get((await jobs.continue_from(trio["id"], without=["c"])).id)

    terms = [(job["aggregation"]["secure"], job["minimum"]) for job in (pair, trio, grown, shrunk)]
    assert terms == [(False, 2), (True, 3), (True, 3), (False, 2)]
