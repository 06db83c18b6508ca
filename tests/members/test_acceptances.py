"""A finding stops an approval in every interface, until each approver has accepted it."""

import html
import re
from contextlib import asynccontextmanager

import pytest

from node.api import DaemonRefused, FindingError
from node.api.remote import RemoteMember
from node.api.remote.errors import Forbidden
from node.edge.rpc import AWAITS_SECOND
from tests.members.test_two_approvers import ANA, BEN, EVE, TWO, by, events
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.approvals import approvals_of
from tests.tools.coded_rows import LOGISTIC, coded_rows, job_of
from tests.tools.remote_user import token_of
from tests.tools.sharing import add_rows
from tests.tools.tree_jobs import tree_members

IN_GRAMS = {"kind": "numeric", "name": "weight", "range": [30_000, 200_000]}
JOB = job_of(LOGISTIC | {"columns": [IN_GRAMS, {"kind": "numeric", "name": "age"}]})
WEIGHT = "out-of-range:weight"


@asynccontextmanager
async def job_in_other_units(tmp_path, **options):
    """One member, whose weights are in kilograms, and a job that expects grams."""
    async with tree_members(tmp_path, 1, **options) as network:
        network.files["m1"].write_text(coded_rows(""))
        yield network, network.clients["m1"], await by(EVE, network.propose(JOB))


async def test_the_daemon_stops_an_approval_and_then_stores_and_audits_its_acceptance(tmp_path):
    async with job_in_other_units(tmp_path) as (network, m1, job):
        member = network.cluster["m1"]

        for accept in ((), ["out-of-range:age"]):
            with pytest.raises(DaemonRefused, match=f"--accept {WEIGHT}$"):
                await by(ANA, m1.jobs.approve(job, "rows.csv", accept=accept))
        assert not approvals_of(member.folder)
        assert events(member, "findings-accepted") == []

        await by(ANA, m1.jobs.approve(job, "rows.csv", accept=[WEIGHT]))
        (event,) = events(member, "findings-accepted")

        assert (event["person"], event["fields"]["accepted"], event["fields"]["job"]) == ("ana", [WEIGHT], job)
        assert (await m1.permits.show(job))["terms"]["accepted"] == WEIGHT
        assert (await network.ended(job))["state"] == "done"


async def test_both_approvers_must_accept(tmp_path):
    async with job_in_other_units(tmp_path, settings=TWO) as (network, m1, job):
        member = network.cluster["m1"]
        first = await by(ANA, m1.jobs.approve(job, "rows.csv", accept_range=["weight"]))

        with pytest.raises(FindingError, match=f"(?s)ana has accepted {WEIGHT}.*column weight.*--accept {WEIGHT}"):
            await by(BEN, m1.approvals.confirm(job))
        # A client that skips its own check gets no further.
        with pytest.raises(DaemonRefused, match=f"--accept {WEIGHT}"):
            await by(BEN, m1.jobs.approve(job, "rows.csv"))
        assert first.code == AWAITS_SECOND
        assert not approvals_of(member.folder)

        second = await by(BEN, m1.approvals.confirm(job, accept=["out-of-range"]))

        assert second.accepted
        assert [event["person"] for event in events(member, "findings-accepted")] == ["ana", "ben"]
        assert (await m1.permits.show(job))["terms"]["accepted"] == WEIGHT


async def test_only_an_approver_accepts_through_the_http_api(tmp_path):
    async with job_in_other_units(tmp_path) as (network, _, job), dashboard(network.cluster) as (member, login, _):
        await add_rows(network.cluster, "m1/rows", coded_rows(""), tmp_path)

        async with RemoteMember(login.address, token=token_of(member, "al", "analyst")) as analyst:
            with pytest.raises(Forbidden):
                await analyst.jobs.approve(job, data_set="rows", accept=[WEIGHT])
        async with RemoteMember(login.address, token=token_of(member, "ana", "approver")) as approver:
            with pytest.raises(DaemonRefused) as refusal:
                await approver.jobs.approve(job, data_set="rows")
            accept = [remedy.value for remedy in refusal.value.message.remedies if remedy.argument == "accept"]
            outcome = await approver.jobs.approve(job, data_set="rows", accept=accept)

        assert (refusal.value.message.code, accept) == ("out-of-range", [WEIGHT])
        assert outcome.accepted


async def test_the_dashboard_offers_a_checkbox_that_is_not_ticked(tmp_path):
    async with job_in_other_units(tmp_path) as (network, _, job), dashboard(network.cluster) as (member, login, _):
        await add_rows(network.cluster, "m1/rows", coded_rows(""), tmp_path)
        browser = await signed_in(member, login, "ana", roles=["approver"])
        fields = {"job": job, "data_set": "m1/rows"}
        _, _, review = await browser.open("/do/jobs.approve", fields)
        fields["_seen"] = re.search(r'name="_seen" value="(\w+)"', review)[1]

        status, _, page = await browser.open("/do/jobs.approve", fields)

        assert status == 422
        assert f'<input type="checkbox" name="accept[]" value="{WEIGHT}">' in page
        assert "column weight" in html.unescape(page)
        assert "--accept" not in page
        assert not approvals_of(member.folder)

        await browser.open("/do/jobs.approve", fields | {"accept[]": WEIGHT})

        assert approvals_of(member.folder)
