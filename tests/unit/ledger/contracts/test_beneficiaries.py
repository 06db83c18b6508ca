"""The ledger keeps granted rows among an agreement's beneficiaries, whatever the recipient's daemon submits."""

import pytest

from node.ledger.contracts import access, agreements, resources, sharing, studies, tasks, training
from node.ledger.contracts.agreements import Operation, Scope
from node.ledger.contracts.contract import Rejected
from node.testing.contract_bench import ContractBench

DATA = "insurer/book"
ROOT = bytes(32)
EXPIRES_MS = 1 << 40


def granted(bench, operation, scope):
    bench.call("insurer", "register", sharing.Register("book", ROOT), contract=sharing.SHARING)
    terms = agreements.Terms("Pilot", ("bank", "insurer"), (DATA,), ("p",), (operation,), EXPIRES_MS, "", scope)
    agreement, _ = bench.call("bank", "draft", terms, contract=agreements.AGREEMENTS)
    bench.call("insurer", "sign", agreements.Sign(agreement), contract=agreements.AGREEMENTS)
    grant, _ = bench.call("bank", "request", access.Ask(DATA, "p", operation, agreement, ""), contract=access.ACCESS)
    bench.call("insurer", "grant", access.Grant(grant), contract=access.ACCESS)
    return grant


def approve_job(bench, scope, proposer, participants):
    used = (training.Used(DATA, 1, granted(bench, Operation.TRAIN, scope)),)
    job, _ = bench.call(proposer, "propose", training.JobTerms("job", "p", participants, 1, 1, b"{}"))
    bench.call("bank", "approve", training.Approve(job, ROOT, 100, used))


def approve_studies(bench, scope, *versions):
    used = (training.Used(DATA, 1, granted(bench, Operation.TRAIN, scope)),)
    study = None
    for owners, analysts in versions:
        terms = studies.StudyTerms("study", "p", owners, analysts, ("count",), 9, EXPIRES_MS, b"{}", study)
        study, _ = bench.call("bank", "propose", terms, contract=studies.STUDIES)
        bench.call("bank", "approve", studies.Approve(study, ROOT, 100, used, ()), contract=studies.STUDIES)


def as_participant(bench, scope, other):
    approve_job(bench, scope, "bank", ("bank", other))


def as_proposer(bench, scope, other):
    approve_job(bench, scope, other, ("bank",))


def as_study_owner(bench, scope, other):
    approve_studies(bench, scope, (("bank", other), ("bank",)))


def as_analyst_of_amendment(bench, scope, other):
    approve_studies(bench, scope, (("bank",), ("bank",)), (("bank",), ("bank", other)))


def as_task_source(bench, scope, other):
    grant = granted(bench, Operation.COMPUTE, scope)
    bench.call(other, "register", sharing.Register("more", ROOT), contract=sharing.SHARING)
    second, _ = bench.call(other, "authorize", sharing.Authorize(f"{other}/more", "bank"), contract=sharing.SHARING)
    sources = (tasks.Source(DATA, grant), tasks.Source(f"{other}/more", second))
    terms = tasks.Propose("task", ROOT, ROOT, 2, sources, "p", resources.Amount(1, 1, 0, 0), 1, 1)
    bench.call("bank", "propose", terms, contract=tasks.TASKS)


@pytest.mark.parametrize("work", [as_participant, as_proposer, as_study_owner, as_analyst_of_amendment, as_task_source])
@pytest.mark.parametrize(
    ("protocol", "scope", "other", "expected"),
    [
        (6, Scope(), "insurer", "accepted"),
        (6, Scope(), "rival", "not-beneficiary"),
        (6, None, "rival", "not-beneficiary"),
        (6, Scope(others=("partner",)), "partner", "accepted"),
        (6, Scope(others=("partner",)), "rival", "not-beneficiary"),
        (5, None, "rival", "accepted"),
    ],
)
def test_rows_serve_only_beneficiaries(work, protocol, scope, other, expected):
    bench = ContractBench(training.TRAINING, ("bank", "insurer", "partner", "rival"), protocol=protocol)

    outcome = "accepted"
    try:
        work(bench, scope, other)
    except Rejected as rejection:
        outcome = rejection.code

    assert outcome == expected
