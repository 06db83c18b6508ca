"""A forged ledger cannot move a file that a member stores for one job or query to another."""

import hashlib
from dataclasses import replace

import pytest

from node.app.consent.entries.approvals import has_other_terms
from node.app.folder.program_files import make_shared_folder, shared_store
from node.base.sandbox.extra_files import STAGED
from node.edge.rpc import OperatorRefusal
from node.engine.training.models import LeaveError
from node.engine.training.requests import ModelRequest
from node.learning.spec.recipe import canonical_json
from node.ledger.contracts import studies, training
from node.ledger.contracts.studies.types import Study
from node.ledger.contracts.training.options import ProposeJob
from node.ledger.contracts.training.types import Proposed
from tests.members.test_approval_binding import change_terms
from tests.members.test_approved_terms import RECIPE
from tests.tools.forgery import forging, refusal
from tests.tools.study_cluster import study_cluster

SOURCE = b"x = 1\n"
DIGEST = hashlib.sha256(SOURCE).digest()


async def propose(net, org, recipe, participants=("m1", "m2")):
    terms = training.JobTerms("b", "tests", participants, 1, len(participants), canonical_json(recipe))
    return await net.submit(org, "training", "propose-job", ProposeJob(terms))


async def answered_by_m1(net):
    await net.start(owners=("m1",))
    query = await net.ask()
    await net.result(query)
    return net.job(query)


async def test_a_query_result_does_not_become_a_start_file():
    async with study_cluster(2) as net:
        m1, query = net.cluster["m1"], await answered_by_m1(net)
        await net.submit("m1", "studies", "withdraw", studies.Withdraw(net.id, ""))
        job = await propose(net, "m2", RECIPE | {"start": {"sha256": query.model.hex(), "values": 3}})
        with forging(net.cluster, "m2") as forger:
            await change_terms(forger, f"training/proposed/{query.id.hex()}", Proposed, participants=("m1", "m2"))
            await forger.write({"training/listed/of-m1/0/0": f"{query.id.hex()}\n".encode()})

        assert (await m1.up.backend.approve(job, "rows.csv", "", b"")).accepted
        await net.submit("m2", "training", "approve", training.Approve(job, bytes(32), 50, ()))

        assert "does not have the model" in await refusal(m1, "m2", ModelRequest(job, 0, query.model))


async def test_an_analysts_result_is_not_inherited_by_a_job_with_its_short_id():
    async with study_cluster(2) as net:
        query = await answered_by_m1(net)
        job = net.job(await propose(net, "m2", RECIPE))
        journal = net.cluster[net.analyst].up.journal.read()

        assert not has_other_terms(journal, job)
        assert has_other_terms(journal, replace(job, id=query.id))
        assert has_other_terms(journal, replace(job, id=query.id[:8] + bytes(24)))


async def test_no_state_is_stored_under_other_study_terms():
    async with study_cluster(2) as net:
        query, gate = await answered_by_m1(net), net.cluster["m1"].up._job_gate
        await gate.claim_files(query)

        with forging(net.cluster, "m2") as forger:
            await change_terms(forger, f"studies/study/{net.id.hex()}", Study, purpose="another")

        with pytest.raises(LeaveError):
            await gate.claim_files(query)


@pytest.mark.parametrize("proposer", ["m1", "m2"])
async def test_a_shared_file_does_not_move_to_another_proposers_job(proposer):
    async with study_cluster(2) as net:
        m1, recipe = net.cluster["m1"], {"model": {"kind": "program", "sha256": DIGEST.hex()}}
        (make_shared_folder(m1.folder, STAGED) / DIGEST.hex()).write_bytes(SOURCE)
        own = await propose(net, "m1", recipe, ("m1",))
        await m1.up.backend.fetch_job_file(own, DIGEST)
        theft = await propose(net, "m2", recipe)
        with forging(net.cluster, "m2") as forger:
            for job in (own, theft):
                await forger.change(f"training/proposed/{job.hex()}", Proposed, proposer=proposer)

        with pytest.raises(OperatorRefusal):
            await m1.up.backend.fetch_job_file(theft, DIGEST)

        assert not (shared_store(m1.folder) / theft.hex() / DIGEST.hex()).exists()
