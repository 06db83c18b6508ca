"""A member that left a job gets its model through `job continue` only if an admin adds it again."""

import httpx2
import pytest

from node.testing.cluster import Cluster
from tests.members.test_figures import RECIPE, shown, write_rows
from tests.members.test_http_api import Person
from tests.members.test_web import dashboard
from tests.tools.unmasked import approve_unmasked

pytestmark = pytest.mark.tier("release")

JOB = {"name": "Illness", "purpose": "tests", "rounds": 8, "minimum": 2, "recipe": RECIPE}


async def test_a_member_that_left_counts_as_a_new_participant():
    async with (
        Cluster(3, network="memory") as cluster,
        dashboard(cluster) as (proposer, login, browser),
        cluster["m3"].connect() as leaver,
        httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
    ):
        analyst = Person(http, proposer, "ana", "analyst")
        admin = Person(http, proposer, "adam", "admin")
        job = (await analyst.call("jobs.propose", job=JOB))["id"]
        id_ = bytes.fromhex(job)
        await cluster.until_height(proposer.height)
        for member in cluster.running:
            write_rows(member, 400)
            assert (await approve_unmasked(member, id_)).accepted
        await leaver.jobs.leave(job, "Leaving.")
        await cluster.until(lambda: shown(proposer, id_)["state"] == "done" and shown(proposer, id_)["model_path"], 120)

        _, _, refusal = await analyst.error("jobs.continue_from", job=job, without=["m1"])
        status, _, _ = await analyst.error("jobs.continue_from", job=job, participants=["m3"])
        without = await analyst.call("jobs.continue_from", job=job, without=["m3"])
        added = await admin.call("jobs.continue_from", job=job, participants=["m3"])

        assert "--without m3" in refusal
        assert status == 403
        assert (await analyst.call("jobs.get", job=without["id"]))["participants"] == ["m1", "m2"]
        assert (await analyst.call("jobs.get", job=added["id"]))["participants"] == ["m1", "m2", "m3"]
        assert 'name="without[]" value="m3"' in str(await browser.open(f"/jobs/{job}"))
