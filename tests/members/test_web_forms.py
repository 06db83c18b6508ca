"""Confirmations, and the addresses of the pages that answer a form."""

import asyncio
import re

import pytest

from node.api.session import STILL_WAITING
from node.app.operations.table import OPERATIONS, form_actions
from node.base.codec import encode
from node.base.types import ZERO_DIGEST
from node.ledger.contracts.membership import Upgrade
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose
from node.ledger.contracts.training import Approve, JobTerms
from node.ledger.protocol import LATEST
from node.testing.cluster import Cluster
from node.web import dispatch
from node.web.confirmations import ASKED_ELSEWHERE, HARMLESS
from tests.members.test_web import HOUR_MS, dashboard, served
from tests.tools.proposals import encoded_proposal
from tests.tools.sharing import say

pytestmark = pytest.mark.tier("ci")

CHINESE = {"Accept-Language": "zh"}


async def proposed(member, participants=("m1", "m2")):
    terms = JobTerms("Heart", "tests", participants, 1, 2, b"{}")
    return (await member.submit("training", *encoded_proposal(terms))).receipt.transaction


def state(member, job):
    return member.up.backend.jobs(job)[0]["state"]


async def test_no_form_reaches_the_client_without_a_question(monkeypatch):
    reached, asked = [], set()
    monkeypatch.setattr(dispatch, "method_of", lambda _, action: reached.append(action))
    async with served() as (member, _, browser):
        job = (await proposed(member)).hex()
        values = {"participants": "m2", "release": "yes", "cpu": "1", "org": "m2", "card": "m3", "code": "x"}

        for action in set(form_actions()) - ASKED_ELSEWHERE - HARMLESS:
            required = [*OPERATIONS[action].form_fields().required, *(["code"] if action == "network.admit" else [])]
            fields = {name.replace("participants", "participants[]"): values.get(name, job) for name in required}
            status, _, page = await browser.open(f"/do/{action}", fields)
            # The others lack their object.
            assert status in (200, 422), action
            assert "The field" not in page, action
            if 'name="_seen"' in page:
                asked.add(action)

        assert reached == []
        assert {"jobs.stop", "network.remove", "permits.stop", "resources.lease"} <= asked


async def test_a_question_names_its_object_and_is_asked_again_if_that_has_changed():
    async with Cluster(members=3, network="memory") as cluster, dashboard(cluster) as (member, _, browser):
        job = await proposed(member, ("m1", "m2", "m3"))
        fields = {"job": job.hex(), "_back": "/jobs", "_origin": "/jobs/x#tab-terms", "_entries": "1-2"}
        question = (await browser.open("/do/jobs.withdraw", fields))[2]
        outdated = await browser.confirmed("/do/jobs.withdraw", fields)
        await say(cluster, "m2", "training", "approve", Approve(job, ZERO_DIGEST, 100))
        await cluster.until(lambda: "m2" in member.up.backend.jobs(job)[0]["approved"])

        again = (await browser.open("/do/jobs.withdraw", outdated))[2]

        assert "<h1>Withdraw the proposal of the job “Heart”?</h1>" in question
        assert '<a href="/jobs/x#tab-terms">Cancel</a>' in question
        assert ["has changed since" in page for page in (question, again)] == [False, True]
        assert (state(member, job), "lepton-received" in browser.cookies) == ("proposed", False)

        await browser.confirm("/do/jobs.withdraw", fields)

        assert state(member, job) != "proposed"
        assert browser.cookies["lepton-received"] == "1-2"


@pytest.mark.tier("release")
async def test_a_question_states_the_effects_that_depend_on_its_object():
    async with Cluster(members=2, network="memory", protocol=LATEST - 1) as cluster, dashboard(cluster) as served_m1:
        member, _, browser = served_m1
        job = (await proposed(member)).hex()
        await say(cluster, "m2", "membership", "upgrade", Upgrade(LATEST))
        await cluster.until(lambda: member.up.backend.read("membership", {})["motions"])
        (motion,) = member.up.backend.read("membership", {})["motions"]

        stop = (await browser.open("/do/jobs.stop", {"job": job}))[2]
        vote = (await browser.open("/do/network.support", {"motion": motion["id"]}))[2]

        assert "No round is finished yet, so it has no model." in stop
        assert "An upgrade cannot be undone." in vote
        assert "目前尚未完成任何一轮" in (await browser.open("/do/jobs.stop", {"job": job}, **CHINESE))[2]


async def test_a_result_that_arrives_before_the_answer_is_not_released():
    def hold(start):
        run = member.folder.tasks / "runs" / f"{task}-{start}"
        run.mkdir(parents=True)
        (run / "held").touch()

    async with served() as (member, _, browser):
        proposal = Propose("sums", bytes(32), bytes(32), 1, (), "", Amount(10_000, 1), HOUR_MS, HOUR_MS)
        task = (await member.submit("tasks", "propose", encode(proposal))).receipt.transaction.hex()
        hold(0)
        answer = await browser.confirmed("/do/tasks.review", {"task": task, "release": "yes"})
        hold(1)

        again = (await browser.open("/do/tasks.review", answer))[2]

        assert "has changed since" in again
        assert "Results that wait for review now: 2." in again
        assert "当前等待审核的结果" in (await browser.open("/do/tasks.review", answer, **CHINESE))[2]


@pytest.mark.tier("release")
async def test_a_reply_has_an_address_and_follows_the_language():
    async with served() as (_, _, browser):
        redirect = await asyncio.to_thread(browser._open, "/do/network.remove", {"org": "m2", "_key": "k"}, {})
        # Without scripts, the reply is the page itself.
        failure = (await browser.open("/do/network.suspend", {}))[2]
        switch = re.search(r'href="([^"]+)&amp;language=zh"', failure)[1]

        _, headers, _ = await browser.open(f"{switch}&language=zh")

        assert (redirect[0], redirect[1]["Location"]) == (303, "/do/network.remove?call=k")
        assert "<h1>要投票将 m2 移出网络吗" in (await browser.open("/do/network.remove?call=k"))[2]
        assert "一栏为空" in (await browser.open(headers["Location"]))[2]


@pytest.mark.tier("release")
async def test_a_slow_action_that_is_done_does_not_say_that_it_waits(monkeypatch):
    monkeypatch.setattr(dispatch, "method_of", lambda member, _: lambda org: member._session.say(STILL_WAITING))
    async with served() as (_, _, browser):
        status, headers, _ = await browser.confirm("/do/network.suspend", {"org": "m2", "_back": "/members"})

        assert (status, headers["Location"]) == (303, "/members")
