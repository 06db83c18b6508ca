"""The ledger changes a record, or a person stops it, between its display and its permit."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from node.app.consent.lifecycle.in_progress import OVERTAKEN
from node.app.consent.lifecycle.seen_terms import CHANGED
from node.app.consent.lifecycle.stored_stops import withdraw
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.base.codec import decode, encode
from node.core.permits import Kind, Name, Refusal, Stop
from node.edge.rpc import AWAITS_SECOND, OperatorRefusal, StudyOptions
from node.edge.rpc.actor import Actor, acting_as
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.access.types import Request
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.studies.types import Study
from node.ledger.contracts.training.types import Proposed
from tests.members.test_approved_terms import propose_job
from tests.tools.forged_sharing import DATA, PUBLIC, owner
from tests.tools.forgery import forging
from tests.tools.sharing import say
from tests.tools.study_cluster import study_cluster

TWO = {"approvals": {"people": 2}}


async def change_terms(forger, key, kind, **fields):
    terms = decode(kind, forger.state.get(key.encode())).terms
    await forger.change(key, kind, terms=replace(terms, **fields))


@asynccontextmanager
async def overtaken(approval, reason=OVERTAKEN):
    """Run the block while the approval is at its first `await`, and expect that to fail."""
    task = asyncio.create_task(approval)
    await asyncio.sleep(0)
    yield
    with pytest.raises(OperatorRefusal, match=reason):
        await task


def permits(member, kind):
    return member.up.journal.read().permits(kind)


async def test_changed_request_is_not_granted(tmp_path):
    async with owner(tmp_path) as net:
        request = await net.request(data=PUBLIC, operation=Operation.STATISTICS)

        await net.forger.change(f"access/request/{request.hex()}", Request, data=DATA, operation=Operation.DOWNLOAD)

        with pytest.raises(OperatorRefusal, match=CHANGED):
            await net.decide("access", "grant", access.Grant(request))
        # This is where a call continues if the change comes after its sign-off.
        with pytest.raises(OperatorRefusal, match=CHANGED):
            await net.west.up._transactions.submit("access", "grant", encode(access.Grant(request)), None)
        await net.forger.call("west", "access", "grant", access.Grant(request))
        assert await net.refusal(request) == Refusal.NO_PERMIT.value


async def test_agreement_that_changed_back_is_not_signed_after_a_restart(tmp_path):
    async with owner(tmp_path) as net:
        id_ = await say(net.cluster, "north", "agreements", "draft", net.terms())
        for data in (PUBLIC, DATA):
            await change_terms(net.forger, f"agreements/agreement/{id_.hex()}", agreements.Agreement, data=(data,))

        await net.cluster.kill("west")
        await net.cluster.restart("west")

        with pytest.raises(OperatorRefusal, match=CHANGED):
            await net.decide("agreements", "sign", agreements.Sign(id_))
        assert permits(net.west, Kind.AGREEMENT) == []


async def test_study_that_changed_between_approvers_is_not_approved_after_a_restart():
    async with study_cluster(1, settings=TWO) as net:
        with forging(net.cluster, "analyst") as forger:
            id_ = await net.propose(quota=1, kinds=("glm",))
            with acting_as(Actor("first", "api")):
                assert (await net.calls("m1").approve(id_, StudyOptions("rows.csv"))).code == AWAITS_SECOND

            await change_terms(forger, f"studies/study/{id_.hex()}", Study, quota=999, kinds=("count", "glm"))
            await net.cluster.kill("m1")
            await net.cluster.restart("m1")

            with acting_as(Actor("second", "api")), pytest.raises(OperatorRefusal, match=CHANGED):
                await net.approve("m1")
            assert permits(net.cluster["m1"], Kind.STUDY) == []


async def test_changed_job_and_unlisted_query_are_not_approved():
    async with study_cluster(1) as net:
        with forging(net.cluster, "analyst") as forger:
            await net.start(kinds=("glm",))
            query = await net.ask()
            job = await propose_job(net, 1)

            for id_ in (query, job):
                await change_terms(forger, f"training/proposed/{id_.hex()}", Proposed, purpose="another")

            with pytest.raises(OperatorRefusal, match=CHANGED):
                await net.calls("m1").approve_query(query)
            with pytest.raises(OperatorRefusal, match=CHANGED):
                await net.cluster["m1"].up.backend.approve(job, "rows.csv", "", b"")


async def test_stop_wins_over_a_grant_or_authorization_in_progress(tmp_path):
    async with owner(tmp_path) as net:
        request = await net.request()
        revocation = Withdrawal("sharing", "unauthorize", encode(sharing.Unauthorize(DATA, "south")))

        async with overtaken(net.decide("access", "grant", access.Grant(request))):
            net.west.up.journal.append(Stop(Name.of(Kind.GRANT, request)))
        # The second revocation finds the first one's stop.
        for _ in range(2):
            async with overtaken(net.decide("sharing", "authorize", sharing.Authorize(DATA, "south"))):
                withdraw(net.west.folder, "west", net.west.up.store.state, revocation)

        assert permits(net.west, Kind.GRANT) == []


@pytest.mark.parametrize("people", [1, 2])
async def test_stop_wins_over_a_study_approval_in_progress(people):
    async with study_cluster(1, settings={"approvals": {"people": people}}) as net:
        member = net.cluster["m1"]
        id_ = await net.propose()

        async with overtaken(net.approve("m1")):
            member.up.journal.append(Stop(Name.of(Kind.STUDY, id_)))

        assert permits(member, Kind.STUDY) == []
        assert member.up.backend.status()["first_approvals"] == []


async def test_stop_wins_over_a_job_query_or_amendment_approval_in_progress():
    async with study_cluster(1) as net:
        member = net.cluster["m1"]
        first = await net.start(kinds=("glm",))
        query = await net.ask()
        job = await propose_job(net, 1)
        await net.propose(amends=first)

        async with overtaken(net.calls("m1").approve_query(query), Refusal.STOPPED.value):
            member.up.journal.append(Stop(Name.of(Kind.QUERY, query)))
        async with overtaken(member.up.backend.approve(job, "rows.csv", "", b"")):
            member.up.journal.append(Stop(Name.of(Kind.JOB, job)))
        async with overtaken(net.approve("m1")):
            member.up.journal.append(Stop(Name.of(Kind.STUDY, first)))

        assert member.up.journal.read().permits(Kind.JOB, Kind.QUERY, Kind.STUDY) == []
