"""A ledger that shows an approved id with other terms, as a snapshot from a dishonest quorum could.

The tests give the records of one approval the id of another proposal, which the member cannot tell from such a ledger.
"""

import json
from dataclasses import replace

import pytest

from node.analytics.errors import AnalyticsError
from node.api.training.validation import validation_query
from node.app.consent.entries.approvals import OTHER_TERMS, last_permit
from node.app.consent.exits.job_gate import TERMS_CHANGED
from node.app.consent.lifecycle.store import journal_of
from node.core.permits import Name
from node.engine.training.algorithms.statistics import NO_SAFEGUARDS
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Approve, JobState, JobTerms
from tests.members import test_validation
from tests.tools.proposals import proposal
from tests.tools.study_cluster import WAIT_S, study_cluster

RECIPE = test_validation.RECIPE | {"label": "disease", "held_out": False}


async def propose_job(net, rounds, minimum=1):
    terms = JobTerms("a", "tests", net.owners, rounds, minimum, json.dumps(RECIPE).encode())
    return await net.submit("m1", "training", *proposal(terms))


def copy_permit(folder, approved, forged):
    permit = last_permit(journal_of(folder).read(), approved)
    journal_of(folder).append(replace(permit, name=Name.of(permit.name.kind, forged), expires_ms=None))


async def start_under_approval(net, approved, approval):
    """Start a job of two rounds as if it had the id `approved`."""
    forged, folder = await propose_job(net, 2), net.cluster["m1"].folder
    copy_permit(folder, approved, forged)
    await net.submit("m1", "training", "approve", Approve(forged, approval.data, approval.rows))
    return forged


async def assert_no_input(net, job):
    await net.cluster.until(lambda: net.cluster["m1"].up.training.status()["trouble"] == TERMS_CHANGED, WAIT_S)
    assert (net.job(job).training_round, net.job(job).current.commitments) == (0, ())


def shown_study(net):
    return studies.study(view(net.cluster["m1"].up.store.state, studies.CONTRACT), net.id)


async def test_a_job_trains_only_under_its_approved_terms():
    async with study_cluster(1, analyst=False) as net:
        approved = await propose_job(net, 1)
        await net.cluster["m1"].up.backend.approve(approved, "rows.csv", "", b"")
        await net.cluster.until(lambda: net.job(approved).state is JobState.DONE, WAIT_S)
        (approval,) = net.job(approved).approvals

        await assert_no_input(net, await start_under_approval(net, approved, approval))


async def test_the_approval_of_a_study_does_not_serve_a_job():
    async with study_cluster(1, analyst=False) as net:
        study = await net.start()

        await assert_no_input(net, await start_under_approval(net, study, shown_study(net).approval_of("m1")))


async def test_a_study_is_queried_only_under_its_approved_terms():
    async with study_cluster(1, analyst=False) as net:
        first, folder = await net.start(), net.cluster["m1"].folder
        second = await net.start({"k": 3}, amends=first)
        assert (await net.run())["result"]["rows"] == 60
        study, data = shown_study(net), net.calls("m1").data
        for changes in ({"analysts": ("m1", "m2")}, {"owners": ("m1", "m2")}, {"expires_ms": 2**60}):
            assert data.why_not(replace(study, terms=replace(study.terms, **changes))) == OTHER_TERMS

        copy_permit(folder, first, second)

        assert (await net.ended(await net.ask()))["reason"] == f"m1 refused: {OTHER_TERMS}"


async def test_a_study_that_only_the_ledger_calls_approved_gets_no_scores_of_a_job():
    async with study_cluster() as net:
        job = await test_validation.train(net)
        await net.propose(kinds=("count",))
        for org in ("m2", "m3"):
            await net.approve(org)
        await net.submit("m1", studies.CONTRACT, "approve", studies.Approve(net.id, bytes(32), 60))
        query = net.job(await net.ask(validation_query(job)))

        with pytest.raises(AnalyticsError, match=f"approval of study {net.id.hex()[:8]} is missing"):
            await net.calls("m1").data.contribute(
                shown_study(net), query, b"", b"", own_cells=False, safeguards=NO_SAFEGUARDS
            )
