"""Person-level budgets on the ledger: a job must have the budget's unit, and spending never changes its unit."""

import pytest

from node.base.types import ZERO_DIGEST, OrgId
from node.ledger.contracts import privacy
from node.ledger.contracts import training as t
from node.ledger.contracts.contract import Rejected, view
from node.ledger.contracts.privacy import PRIVACY, KeyRelease, RemoveBudget, SetBudget, SetPersonBudget
from node.ledger.contracts.sharing import SHARING, Authorize, Register
from node.testing.contract_bench import ContractBench
from tests.tools.proposals import proposal

ADA, BOB = OrgId("ada"), OrgId("bob")
DATA, ID = "ada/visits", "patient_id"


class Ledger(ContractBench):
    """Ada's data set, which bob is authorized to use."""

    def __init__(self, **options):
        super().__init__(PRIVACY, (ADA, BOB), **options)
        self.call(ADA, "register", Register("visits", ZERO_DIGEST), contract=SHARING)
        self.basis, _ = self.call(ADA, "authorize", Authorize(DATA, BOB), contract=SHARING)

    def set(self, unit, limit=100, org=ADA):
        budget = SetBudget(DATA, limit, "1e-05")
        call = ("set-budget", budget) if unit is None else ("set-person-budget", SetPersonBudget(budget, unit))
        self.call(org, *call)

    def remove(self):
        self.call(ADA, "remove-budget", RemoveBudget(DATA))

    def propose(self, unit, cost=10, **options):
        aggregation = t.Aggregation(max_update_billionths=10**9 if cost else 0)
        terms = t.JobTerms("job", "tests", (ADA, BOB), 2, 1, b"{}")
        return self.train(BOB, *proposal(terms, aggregation, privacy_cost=cost, privacy_unit=unit, **options))

    def approve(self, id_, org=ADA):
        self.train(
            org, "approve", t.Approve(id_, ZERO_DIGEST, 10, (t.Used(DATA, 1, None if org == ADA else self.basis),))
        )
        return id_

    def start(self, id_):
        self.train(BOB, "approve", t.Approve(id_, ZERO_DIGEST, 10))
        return id_

    def train(self, org, method, payload):
        return self.call(org, method, payload, contract=t.TRAINING)[0]

    @property
    def account(self):
        return privacy.unit_of(self.state, DATA), privacy.spent(self.state, DATA)


@pytest.mark.parametrize("org", [ADA, BOB], ids=["owner", "grantee"])
@pytest.mark.parametrize("budget_unit", [None, ID])
@pytest.mark.parametrize("job_unit", [None, ID, "Patient_ID", "visit_id", "group_ids"])
def test_a_job_is_charged_only_if_it_has_the_budgets_unit(org, budget_unit, job_unit):
    ledger = Ledger()
    ledger.set(budget_unit)
    ledger.call(ADA, "release-key", KeyRelease(DATA, BOB))
    id_ = ledger.propose(job_unit)

    if job_unit == budget_unit:
        ledger.approve(id_, org)
    else:
        with pytest.raises(Rejected, match="other-unit"):
            ledger.approve(id_, org)

    assert ledger.account == (budget_unit, 10 * (job_unit == budget_unit))


def test_a_job_from_an_older_proposal_method_is_row_level():
    ledger = Ledger()
    ledger.set(ID)

    with pytest.raises(Rejected, match="other-unit"):
        ledger.approve(ledger.propose(None, protocol=2))


@pytest.mark.parametrize("unit", ["group_ids", "", "a" * 129, "id\x1b[2J", "id\u202e"])
def test_a_budgets_unit_must_name_a_column(unit):
    with pytest.raises(Rejected, match="bad-unit"):
        Ledger().set(unit)


@pytest.mark.parametrize(("unit", "cost"), [(ID, None), ("", 10), ("a" * 129, 10), ("id\n", 10)])
def test_a_jobs_unit_needs_a_cost_and_printable_text(unit, cost):
    with pytest.raises(Rejected, match="bad-terms"):
        Ledger().propose(unit, cost)


def test_only_the_owner_sets_the_unit():
    with pytest.raises(Rejected, match="not-owner"):
        Ledger().set(ID, org=BOB)


@pytest.mark.parametrize("spent_in", [None, "visit_id"])
@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("is_running", [False, True])
def test_spending_is_not_converted_to_another_unit(spent_in, is_removed, is_running):
    ledger = Ledger()
    ledger.set(spent_in)
    id_ = ledger.approve(ledger.propose(spent_in))
    if is_running:
        ledger.start(id_)
    if is_removed:
        ledger.remove()

    with pytest.raises(Rejected, match="spent-in-other-unit"):
        ledger.set(ID)

    assert ledger.account == (spent_in, 10)


@pytest.mark.parametrize("commits", [False, True])
def test_a_refund_frees_the_unit_only_if_no_update_was_committed(commits):
    ledger = Ledger()
    ledger.set(None)
    id_ = ledger.start(ledger.approve(ledger.propose(None, cost=1)))
    for method, call in (
        ("commit", t.Commit(id_, 0, ZERO_DIGEST, -40, 0)),
        ("prepared", t.Prepared(id_, 0, id_, id_, 8)),
    ):
        for org in (ADA, BOB):
            ledger.train(org, method, call)
    if commits:
        ledger.train(ADA, "commit", t.Commit(id_, 1, ZERO_DIGEST, -40, 0))
    ledger.train(BOB, "stop", t.Stop(id_))

    if commits:
        with pytest.raises(Rejected, match="spent-in-other-unit"):
            ledger.set(ID)
    else:
        ledger.set(ID)

    assert ledger.account == ((None, 1) if commits else (ID, 0))


def test_a_row_level_job_that_was_approved_without_a_budget_is_left_out():
    ledger = Ledger()
    id_ = ledger.approve(ledger.propose(None))
    ledger.set(ID)

    ledger.start(id_)

    assert t.job(view(ledger.state, t.CONTRACT), id_).is_left_out(ADA)
    assert ledger.account == (ID, 0)


def test_a_new_limit_keeps_the_unit():
    ledger = Ledger()
    ledger.set(ID)
    ledger.set(None, limit=200)
    assert ledger.account == (ID, 0)

    ledger.approve(ledger.propose(ID))
    ledger.remove()
    ledger.set(None, limit=300)

    assert ledger.account == (ID, 10)


def test_an_unspent_budget_becomes_row_level_by_removing_it():
    ledger = Ledger()
    ledger.set(ID)
    id_ = ledger.approve(ledger.propose(ID))
    ledger.remove()
    ledger.train(BOB, "withdraw", t.Withdraw(id_))

    ledger.set(None)
    ledger.approve(ledger.propose(None))

    assert ledger.account == (None, 10)


def test_protocol_2_has_no_units():
    ledger = Ledger(protocol=2)

    with pytest.raises(Rejected, match="unknown-method"):
        ledger.set(ID)
    with pytest.raises(Rejected, match="unknown-method"):
        ledger.propose(ID)
