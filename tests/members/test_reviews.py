"""Notes on a member's data reach only those who may approve the proposal, and every review is audited."""

import json
import shutil
from contextlib import asynccontextmanager

import httpx2
import pytest

from node.api import DaemonRefused, Member
from node.app.folder.users import Users
from node.testing.cluster import Cluster
from tests.members.test_http_api import Person, job_file
from tests.members.test_two_approvers import events
from tests.members.test_web import Browser, dashboard
from tests.tools.sharing import add_rows

TABLE = "id,age,ill\n" + "".join(f"P{at:03},{20 + at % 50},{int(at * 7 % 11 < 4)}\n" for at in range(60))
PLAN = f"""
name = "One patient"
purpose = "tests"
expires = "2099-12-31"
disclosure = "private"
epsilon = 0.1
confirmed_public = true
[columns]
id = {{ levels = {json.dumps([f"P{at:03}" for at in range(60)])} }}
ill = {{ range = [0, 1] }}
is_P000 = {{ expression = 'ifelse(id == "P000", 2 * ill, 0)', range = [0, 1] }}
[cohorts.all]
"""
OUTCOME = "is_P000: 1 row"
"""The note on values outside a column's range, which reveals that this patient is ill."""
BOTH = ["analyst", "approver"]


@asynccontextmanager
async def hospital(tmp_path, people):
    """A member with a budgeted data set, its login, a user who is both analyst and approver, and two approvers."""
    async with (
        Cluster(1, network="memory", settings={"approvals": {"people": people}}) as cluster,
        dashboard(cluster) as (member, login, _),
        httpx2.AsyncClient(base_url=login.address, timeout=60, trust_env=False) as http,
        Member(member.folder.root) as client,
    ):
        await add_rows(cluster, "m1/patients", TABLE, tmp_path)
        await add_rows(cluster, "m1/other", "height\n170\n", tmp_path)
        await client.privacy.set_budget("patients", epsilon=1)
        approvers = [Person(http, member, name, "approver") for name in ("ana", "ben")]
        yield member, login, Person(http, member, "researcher", *BOTH), approvers


def reviews(member):
    return [(entry["person"], entry["fields"]) for entry in events(member, "data-reviewed")]


@pytest.mark.parametrize("people", [1, 2])
async def test_only_another_approver_can_review_a_study_and_is_audited(tmp_path, people):
    async with hospital(tmp_path, people) as (member, _, researcher, (ana, _)):
        study = (await researcher.call("studies.propose", text=PLAN))["id"]

        for method in ("studies.review", "studies.approve"):
            _, _, message = await researcher.error(method, study=study, data_set="patients")
            assert "you proposed this" in message
        review = await ana.call("studies.review", study=study, data_set="patients@1")

        assert OUTCOME in str(review["notes"])
        assert OUTCOME not in str(researcher.received)
        assert reviews(member) == [("ana", {"study": study, "data": "m1/patients"})]


async def test_the_proposer_cannot_read_the_notes_of_other_peoples_approvals(tmp_path):
    async with hospital(tmp_path, 2) as (member, login, researcher, (ana, ben)):
        browser = Browser(login)
        await browser.open(f"/enter?token={Users(member.folder).issue('researcher', 'link', 600)}")
        study = (await researcher.call("studies.propose", text=PLAN))["id"]

        await ana.call("studies.approve", study=study, data_set="patients")
        await researcher.call("approvals.list")
        await researcher.post("approvals.confirm", approval=study)
        pages = [await browser.open(page) for page in ("/approvals", f"/studies/{study}")]
        assert OUTCOME in str(await ben.call("approvals.list"))
        await researcher.call("approvals.discard", approval=study)
        assert await ben.call("approvals.list") == []

        for approver in (ana, ben):
            await approver.call("studies.approve", study=study, data_set="patients")
        await researcher.call("studies.get", study=study)
        pages.append(await browser.open(f"/studies/{study}"))

        assert OUTCOME in str(await ben.call("studies.get", study=study))
        assert [page[0] for page in pages] == [200] * 3
        assert OUTCOME not in str([researcher.received, pages])


async def test_a_failed_approval_of_a_job_is_audited(tmp_path):
    async with hospital(tmp_path, 1) as (member, _, researcher, (ana, _)):
        job = (await researcher.call("jobs.propose", job=job_file()))["id"]

        _, _, own = await researcher.error("jobs.approve", job=job, data_set="other")
        with pytest.raises(AssertionError, match="does not fit the job"):
            await ana.call("jobs.approve", job=job, data_set="other")

        assert "you proposed this" in own
        assert reviews(member) == [("ana", {"job": job, "data": "m1/other"})]


async def test_no_data_is_reviewed_while_the_audit_trail_is_unwritable(tmp_path):
    async with hospital(tmp_path, 1) as (member, _, researcher, _), Member(member.folder.root) as client:
        study = (await researcher.call("studies.propose", text=PLAN))["id"]
        shutil.rmtree(member.folder.audit)
        member.folder.audit.touch()

        with pytest.raises(DaemonRefused, match="cannot record the review"):
            await client.studies.review(study, data_set="patients")
