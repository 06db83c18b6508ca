"""From protocol version 5, the owners of a query approve it with signed job keys, and chain their sums."""

from dataclasses import replace

import pytest

from node.ledger.contracts import training as t
from tests.tools.study_bench import KEY, SIGNATURE, StudyBench, digest_of


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_query_stores_each_owners_key_and_signature(count):
    job = StudyBench(count).activate().to("started").job

    assert [entry.key for entry in job.keys] == [KEY] * count
    assert job.key_signatures == (SIGNATURE,) * count


@pytest.mark.parametrize("count", [2, 3])
def test_an_approval_without_a_signature_is_rejected(count):
    world = StudyBench(count).activate().ask()
    approval = world.job.approval_for("m0")

    assert world.refused("m0", "approve", approval) == "needs-signature"
    assert world.refused("m0", "approve-secure", t.ApproveSecure(approval, KEY)) == "needs-signature"
    assert world.refused("m0", "approve-signed", t.ApproveSigned(approval, bytes(32), SIGNATURE)) == "bad-key"


def test_a_query_from_before_the_upgrade_keeps_its_unsigned_keys():
    world = StudyBench(protocol=4).activate().ask()
    world.bench.upgrade()

    signed = t.ApproveSigned(world.job.approval_for("m0"), KEY, SIGNATURE)

    assert world.refused("m0", "approve-signed", signed) == "not-signed"
    world.call("m0", *world.approval("m0"))


def test_a_training_job_cannot_have_signed_keys():
    world = StudyBench()
    terms = t.JobTerms("sum", "tests", world.owners, 2, 3, b"{}")
    named = t.named_terms(replace(t.exact_options(3), signed_keys=True))

    assert world.refused("m0", "propose-job", t.ProposeJob(terms, named)) == "bad-terms"


def last_checkpoint(world):
    return t.Checkpoint(world.query, 1, digest_of(99), 2, digest_of(7), True)


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize(
    ("method", "ending"), [("checkpoint", t.Ending.FINAL), ("checkpoint-withheld", t.Ending.WITHHELD)]
)
def test_a_query_ends_with_the_ending_that_all_owners_report(count, method, ending):
    world = StudyBench(count).activate().to("committing")
    assert (world.job.chained, world.job.phase) == (True, t.Phase.REDUCING)

    world.by_all((method, last_checkpoint(world)))

    assert (world.job.state, world.job.ending, world.job.shown_round) == (t.JobState.DONE, ending, 2)
    assert t.open_queries(world.jobs) == []


@pytest.mark.parametrize("methods", [("checkpoint", "checkpoint-withheld"), ("checkpoint-withheld", "checkpoint")])
def test_a_query_fails_if_owners_report_different_endings(methods):
    world = StudyBench(2).activate().to("committing")

    for org, method in zip(world.orgs, methods, strict=True):
        world.call(org, method, last_checkpoint(world))

    assert world.job.state is t.JobState.FAILED


def test_only_a_last_state_can_be_withheld():
    world = StudyBench().activate().to("committing")

    assert world.refused("m0", "checkpoint-withheld", replace(last_checkpoint(world), is_final=False)) == "not-withheld"
