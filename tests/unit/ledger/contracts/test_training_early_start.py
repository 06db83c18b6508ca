"""A proposer can start a job without some participants only as far as the approved terms allow."""

from dataclasses import replace

import pytest

from node.app.daemon.queries.job_queue import JobQueue
from node.base.types import MemberSet
from node.ledger.contracts.training import (
    Aggregation,
    AggregationTerms,
    Approve,
    EarlyStartTerms,
    JobState,
    LeafTerms,
    Leave,
    Present,
    Start,
    jobs_of,
)
from tests.unit.ledger.contracts.test_training import World, digest_of
from tests.unit.ledger.contracts.test_training_protected import FIXED, ROBUST, SECURE

PLAIN = Aggregation()


def terms(world, start_with, aggregation=PLAIN, cost=None):
    return EarlyStartTerms(AggregationTerms(LeafTerms(world.terms, 256, None), aggregation, cost), start_with)


def proposed(approvers, start_with=3, **options):
    world = World(5, minimum=2)
    world.id, _ = world.bench.call("m0", "propose-with-early-start", terms(world, start_with, **options))
    for org in approvers:
        world.call(org, "approve", Approve(world.id, digest_of(1), 100))
    return world


def test_an_early_start_removes_the_others_and_changes_no_other_term():
    world = proposed(["m3", "m0", "m2"], aggregation=FIXED, cost=1000)
    before = world.job

    world.call("m0", "start", Start(world.id))

    job = world.job
    assert job.state is JobState.PREPARING
    assert job.terms == replace(before.terms, participants=("m0", "m2", "m3"))
    assert (job.aggregation, job.privacy_cost) == (FIXED, 1000)
    assert job.current.cohort == job.terms.participants
    assert len(job.weights) == 3
    assert [left.org for left in job.left_out] == ["m1", "m4"]
    assert not jobs_of(world.bench.view, "m1")


def test_a_dropped_member_cannot_get_back_in():
    world = proposed(["m0", "m2", "m3"])
    world.call("m0", "start", Start(world.id))

    assert world.refused("m1", "approve", Approve(world.id, digest_of(1), 100)) == "not-participant"
    assert world.refused("m1", "present", Present(world.id)) == "not-participant"
    assert world.refused("m1", "leave", Leave(world.id, "")) == "not-participant"
    assert world.refused("m1", "commit", world.commitment("m1"))
    assert world.refused("m0", "start", Start(world.id)) == "not-proposed"


def test_a_job_without_the_term_cannot_start_early():
    world = World(4)
    for org in world.orgs[:3]:
        world.call(org, "approve", Approve(world.id, digest_of(1), 100))

    assert world.refused("m0", "start", Start(world.id)) == "needs-all"


def test_only_the_proposer_starts_and_only_with_enough_members():
    world = proposed(["m0", "m1"])

    assert world.refused("m0", "start", Start(world.id)) == "too-few-approvals"
    world.call("m2", "approve", Approve(world.id, digest_of(1), 100))
    assert world.refused("m1", "start", Start(world.id)) == "not-proposer"
    world.bench.members = MemberSet(tuple(member for member in world.bench.members.members if member.org != "m2"))
    assert world.refused("m0", "start", Start(world.id)) == "too-few-approvals"


def test_a_job_is_queued_behind_those_that_started_earlier_and_share_a_participant():
    world = proposed(["m0", "m2", "m3"])
    later = world.id
    for participants in (("m1", "m4"), ("m1", "m3")):
        world.orgs = participants
        world.id, _ = world.bench.call("m0", "propose", replace(world.terms, participants=participants))
        world.approve_all()
    world.call("m0", "start", Start(later))
    earlier, world.id = world.id, later

    (ahead,) = JobQueue(world.bench.view).ahead_of(world.job)

    assert (ahead["id"], ahead["members"]) == (earlier.hex(), ["m3"])
    world.call("m3", "leave", Leave(earlier, ""))
    assert JobQueue(world.bench.view).ahead_of(world.job) == []


@pytest.mark.parametrize(
    ("start_with", "minimum", "aggregation"),
    [(1, 1, PLAIN), (-1, 1, PLAIN), (6, 2, PLAIN), (2, 3, PLAIN), (3, 4, SECURE), (3, 3, ROBUST)],
)
def test_terms_must_hold_for_the_smallest_group(start_with, minimum, aggregation):
    world = World(5, minimum=minimum)

    assert world.refused("m0", "propose-with-early-start", terms(world, start_with, aggregation)) == "bad-start"


def test_protocol_1_has_no_early_start():
    world = World(4, protocol=1)

    assert world.refused("m0", "propose-with-early-start", terms(world, 2)) == "unknown-method"
    assert world.refused("m0", "start", Start(world.id)) == "unknown-method"
