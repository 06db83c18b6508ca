"""Every training request against every role in `bulk_access`, at the moment when it is served to a participant."""

import asyncio
from dataclasses import replace

import pytest

from node.base.codec import encode
from node.engine.training.files import file_digest
from node.engine.training.requests import (
    ChainRequest,
    ModelRequest,
    ModelTailRequest,
    OptimizerRequest,
    PooledScoresRequest,
)
from node.ledger.contracts.training import (
    Aggregation,
    Approve,
    ApproveSecure,
    Commit,
    JobState,
    Leave,
    Prepared,
    Start,
)
from tests.tools.bulk_access import (
    CHAINED,
    LEFT,
    NOTHING,
    OUTSIDE,
    REMOVED,
    ROLES,
    SAME_DIGEST,
    TRAINING,
    UNAPPROVED,
)
from tests.tools.start_world import START, StartWorld, recipe_with
from tests.tools.tree_jobs import TreeWorld


@pytest.mark.virtual_time
async def test_training_requests(tmp_path):
    async with StartWorld(tmp_path, 6, rounds=2) as world:
        honest, left, late, outsider = world.orgs[:3], *world.orgs[3:]
        for org in (left, late, outsider):
            await world.members[org].stop()
        own_job, served, checked = world.propose(outsider, participants=(outsider,)), set(), set()
        world.call(outsider, "approve", Approve(own_job, NOTHING, 1))

        def check(server, peer, request, chunk=b""):
            handler = world.members[server].server._served[request.TAG]
            askers = {
                OUTSIDE: (outsider, request),
                UNAPPROVED if world.job.state is JobState.PROPOSED else REMOVED: (late, request),
                SAME_DIGEST: (outsider, replace(request, job=own_job)),
            }
            if world.job.is_left_out(left):
                askers[LEFT] = (left, request)
            assert handler.why_not(peer, request) is None
            checked.update((request.TAG, role) for role in askers)
            served.update((request.TAG, role) for role, asked in askers.items() if handler.why_not(*asked) is None)

        world.on_served = check
        world.stage("m0")
        terms = replace(world.terms, participants=(*honest, left, late), minimum=3, recipe=recipe_with(START))
        secure = Aggregation(secure=True, max_update_billionths=4 * 10**9)
        world.id = world.call("m0", *world.proposal(terms, secure, start_with=3))
        for org in (*honest, left):
            key = world.members[org].engine.job_keys.create(world.id)
            world.call(org, "approve-secure", ApproveSecure(Approve(world.id, NOTHING, 100), key))
        await asyncio.sleep(1)
        check("m0", "m1", ModelTailRequest(world.id, 0, file_digest(START), 1))
        check("m0", "m1", OptimizerRequest(world.id, 0, NOTHING, 0))
        world.call("m0", "start", Start(world.id))
        world.call(left, "leave", Leave(world.id, ""))
        await asyncio.sleep(0)
        check("m0", "m1", ModelRequest(world.id, 0, file_digest(START)))
        await world.finished()

        # Alone in its job, the outsider can make the ledger say that its round 0 ended with the other job's model.
        model = world.record(0).model
        world.call(outsider, "commit", Commit(own_job, 0, NOTHING, 0, 0))
        world.call(outsider, "prepared", Prepared(own_job, 0, NOTHING, model, 1))
        check("m0", "m1", ModelRequest(world.id, 0, model))
        check("m0", "m1", ModelRequest(world.id, 2, world.job.model))
        check("m0", "m1", ModelTailRequest(world.id, 2, world.job.model, 1))
        check("m0", "m1", OptimizerRequest(world.id, 2, NOTHING, 0))
        check("m0", "m1", PooledScoresRequest(world.id, 2, NOTHING, 0))

    assert served == {(tag, role) for tag, roles in TRAINING.items() for role in roles}
    # Only a start file exists before every remaining participant has approved.
    assert checked == {
        (tag, role)
        for tag in TRAINING
        for role in ROLES
        if role != UNAPPROVED or tag.startswith(("Model", "Optimizer"))
    }


@pytest.mark.virtual_time
async def test_chained_sums_are_served_only_to_the_participants_of_a_running_job(tmp_path):
    async with TreeWorld(tmp_path, 3, chained=True, participants=("m0", "m1"), minimum=2) as world:
        request = ChainRequest(world.id, 1, bytes(16), b"", 0, 100)
        why_not = world.members["m0"].server._served[request.TAG].why_not
        world.take("m0", "approve", encode(Approve(world.id, NOTHING, 100)))
        answers = {UNAPPROVED: why_not("m1", request)}
        world.take("m1", "approve", encode(Approve(world.id, NOTHING, 100)))
        assert why_not("m1", request) is None

        answers[OUTSIDE] = why_not("m2", request)
        world.take("m1", "leave", encode(Leave(world.id, "")))
        answers[LEFT] = why_not("m1", request)

    assert {role for role, why in answers.items() if why is None} == CHAINED[request.TAG]
