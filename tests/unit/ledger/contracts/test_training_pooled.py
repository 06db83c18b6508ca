"""The training contract's rules for jobs that pool their validation scores."""

from dataclasses import replace

import pytest

from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.training import (
    TRAINING,
    Aggregation,
    CommitFrom,
    CommitMasked,
    CommitSelected,
    JobOptions,
    JobState,
    JobTerms,
    Leave,
    ProposeJob,
    Selected,
    named_terms,
)
from node.ledger.contracts.training.types import EXPONENT_MIN
from node.testing.contract_bench import ContractBench
from tests.unit.ledger.contracts.test_training_protected import SECURE, TRUE, Job

POOLED = JobOptions(SECURE, holds_out=True, pooled_metrics=("dice",))


def pooled_job(rounds):
    job = Job(SECURE, start=False, rounds=rounds)
    job.id, _ = job.bench.call("m0", "propose-job", ProposeJob(job.terms, named_terms(POOLED)))
    job.to_training()
    return job


def report(job, org, selected):
    return CommitSelected(CommitFrom(job.commitment(org, EXPONENT_MIN), job.round.base, None), TRUE, selected)


@pytest.mark.parametrize(
    ("changes", "protocol", "code"),
    [
        ({}, 4, "unknown-term"),
        ({"aggregation": Aggregation()}, 5, "bad-terms"),
        ({"holds_out": False}, 5, "bad-terms"),
        ({"privacy_cost": 100}, 5, "bad-terms"),
        ({"pooled_metrics": ("a", "a")}, 5, "bad-terms"),
        ({"pooled_metrics": ("\x1b",)}, 5, "bad-terms"),
        ({"pooled_metrics": tuple("abcdefghijklmnopq")}, 5, "bad-terms"),
    ],
)
def test_invalid_terms_are_rejected(changes, protocol, code):
    bench = ContractBench(TRAINING, ["m0", "m1", "m2"], protocol=protocol)
    proposal = ProposeJob(JobTerms("job", "tests", (), 2, 3, b"{}"), named_terms(replace(POOLED, **changes)))

    with pytest.raises(Rejected) as rejection:
        bench.call("m0", "propose-job", proposal)

    assert rejection.value.code == code


def test_reports_are_checked_and_need_a_majority():
    job, plain = pooled_job(rounds=5), Job(SECURE)
    job.finish_round()
    job.finish_round()
    own_score = CommitMasked(CommitFrom(job.commitment("m0", EXPONENT_MIN), job.round.base, 40), TRUE)

    assert job.refused("m0", "commit-masked", own_score) == "pooled-job"
    assert job.refused("m0", "commit-selected", report(job, "m0", Selected(2, 40, False))) == "bad-selection"
    assert job.refused("m0", "commit-selected", report(job, "m0", Selected(1, 40, True))) == "bad-selection"
    assert job.refused("m0", "commit-selected", report(job, "m0", Selected(1, 51, False))) == "bad-figure"
    assert plain.refused("m0", "commit-selected", report(plain, "m0", Selected(0, 40, False))) == "not-pooled"
    for at, org in enumerate(job.orgs):
        job.call(org, "commit-selected", report(job, org, Selected(at % 2, 40, False)))
    assert job.job.best is None


def test_a_job_that_loses_its_members_during_the_last_scores_is_done():
    job = pooled_job(rounds=1)
    job.finish_round()
    last = job.job.model

    for org in ("m0", "m1"):
        job.call(org, "leave", Leave(job.id, ""))

    assert (job.job.state, job.job.training_round, job.job.result.model) == (JobState.DONE, 1, last)
