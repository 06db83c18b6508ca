"""Privacy budgets on the ledger: charges, refunds, changes and withheld keys."""

import pytest

from node.base.types import ZERO_DIGEST, OrgId
from node.ledger.contracts import privacy
from node.ledger.contracts.access import ACCESS, Ask, Fetch, Grant, Seal
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Rejected, view
from node.ledger.contracts.privacy import PRIVACY, Charge, KeyRelease, RemoveBudget, SetBudget
from node.ledger.contracts.sharing import SHARING, Authorize, Register
from node.ledger.contracts.training import (
    TRAINING,
    Aggregation,
    AggregationTerms,
    Approve,
    JobTerms,
    LeafTerms,
    Refuse,
    Stop,
    Used,
    Withdraw,
    job,
)
from node.testing.contract_bench import ContractBench

ADA, BOB, CID = OrgId("ada"), OrgId("bob"), OrgId("cid")
DATA = "ada/rows"


class Ledger(ContractBench):
    """Ada's data set in two versions, which bob is authorized to use."""

    def __init__(self, limit=100, **options):
        super().__init__(PRIVACY, (ADA, BOB, CID), **options)
        for commitment in (b"1", b"2"):
            self.call(ADA, "register", Register("rows", commitment * 32), contract=SHARING)
        self.basis, _ = self.call(ADA, "authorize", Authorize(DATA, BOB), contract=SHARING)
        if limit:
            self.set(limit)

    def set(self, limit, delta="1e-05"):
        self.call(ADA, "set-budget", SetBudget(DATA, limit, delta))

    def propose(self, cost, participants=(ADA, BOB)):
        terms = LeafTerms(JobTerms("job", "tests", participants, 3, 1, b"{}"), 256, None)
        aggregation = Aggregation(max_update_billionths=0 if cost is None else 10**9)
        return self.train(CID, "propose-with-aggregation", AggregationTerms(terms, aggregation, cost))

    def approve(self, org, id_, versions=(1,)):
        used = tuple(Used(DATA, number, None if org == ADA else self.basis) for number in versions)
        self.train(org, "approve", Approve(id_, ZERO_DIGEST, 10, used))

    def train(self, org, method, payload):
        return self.call(org, method, payload, contract=TRAINING)[0]

    def job(self, id_):
        return job(view(self.state, "training"), id_)

    @property
    def spent(self):
        return privacy.spent(self.state, DATA)


def test_approvals_of_all_versions_spend_the_budget_exactly():
    ledger = Ledger()
    first, second = ledger.propose(60), ledger.propose(40)
    ledger.approve(ADA, first)

    with pytest.raises(Rejected, match="over-budget"):
        ledger.approve(ADA, ledger.propose(41), versions=(2,))
    ledger.approve(ADA, second, versions=(2,))

    assert ledger.spent == 100
    assert privacy.charges(ledger.state, DATA, 9) == [Charge(DATA, second, ADA, 40), Charge(DATA, first, ADA, 60)]


@pytest.mark.parametrize(("cost", "versions", "code"), [(None, (1,), "not-private"), (1, (1, 2), "bad-used")])
def test_uses_that_the_cost_does_not_bound_are_rejected(cost, versions, code):
    ledger = Ledger()

    with pytest.raises(Rejected, match=code):
        ledger.approve(ADA, ledger.propose(cost), versions)


def test_each_participant_that_uses_the_data_set_pays():
    ledger = Ledger()
    ledger.call(ADA, "release-key", KeyRelease(DATA, BOB))
    paid, too_costly = ledger.propose(30), ledger.propose(30)
    for org, id_ in ((ADA, paid), (BOB, paid), (ADA, too_costly)):
        ledger.approve(org, id_)

    with pytest.raises(Rejected, match="over-budget"):
        ledger.approve(BOB, too_costly)
    assert ledger.spent == 90
    assert ledger.job(paid).current.cohort == (ADA, BOB)


def test_a_grantee_spends_only_if_it_can_have_the_rows():
    ledger = Ledger()
    with pytest.raises(Rejected, match="key-withheld"):
        ledger.approve(BOB, ledger.propose(100))

    earlier = Ledger(limit=None)
    earlier.call(BOB, "fetch", Fetch(earlier.basis, 1), contract=ACCESS)
    earlier.set(100)
    earlier.approve(BOB, earlier.propose(100))
    assert earlier.spent == 100


@pytest.mark.parametrize("ending", ["refuse", "withdraw"])
def test_a_job_that_never_starts_is_refunded_to_everyone(ending):
    ledger = Ledger()
    ledger.call(ADA, "release-key", KeyRelease(DATA, BOB))
    id_, other = ledger.propose(30, (ADA, BOB, CID)), ledger.propose(7)
    for org, approved in ((ADA, id_), (BOB, id_), (ADA, other)):
        ledger.approve(org, approved)

    ledger.train(CID, ending, Refuse(id_, "") if ending == "refuse" else Withdraw(id_))

    assert ledger.spent == 7
    assert [charge.job for charge in privacy.charges(ledger.state, DATA, 9)] == [other]


def test_a_job_that_started_is_never_refunded_under_protocol_version_2():
    ledger = Ledger(protocol=2)
    id_ = ledger.propose(30, (ADA,))
    ledger.approve(ADA, id_)

    for org, method, call in ((ADA, "refuse", Refuse(id_, "")), (CID, "withdraw", Withdraw(id_))):
        with pytest.raises(Rejected, match="wrong-state"):
            ledger.train(org, method, call)
    ledger.train(CID, "stop", Stop(id_))

    assert ledger.spent == 30


@pytest.mark.parametrize("cost", [None, 30])
def test_an_approval_from_before_the_budget_is_left_out(cost):
    ledger = Ledger(limit=None)
    id_ = ledger.propose(cost)
    ledger.approve(ADA, id_)
    ledger.set(100)

    ledger.approve(BOB, id_, versions=())

    assert ledger.spent == 0
    assert ledger.job(id_).current.cohort == (BOB,)
    assert "got a privacy budget" in ledger.job(id_).left_out[0].why


def test_refusing_an_uncharged_job_refunds_nothing():
    ledger = Ledger(limit=None)
    uncharged = ledger.propose(30)
    ledger.approve(ADA, uncharged)
    ledger.set(100)
    ledger.approve(ADA, ledger.propose(50))

    ledger.train(BOB, "refuse", Refuse(uncharged, ""))

    assert ledger.spent == 50


def test_spending_survives_changes_and_removal():
    ledger = Ledger()
    ledger.approve(ADA, ledger.propose(60))
    ledger.call(ADA, "release-key", KeyRelease(DATA, BOB))

    ledger.set(60, "1e-09")
    assert privacy.budget(ledger.state, DATA) == privacy.Budget(60, "1e-09", (BOB,))
    ledger.call(ADA, "remove-budget", RemoveBudget(DATA))
    ledger.approve(ADA, ledger.propose(None))

    assert ledger.refused(ADA, "set-budget", SetBudget(DATA, 59, "1e-05")) == "below-spent"
    ledger.set(61)
    assert (ledger.spent, privacy.budget(ledger.state, DATA).key_recipients) == (60, ())


@pytest.mark.parametrize(
    ("org", "method", "call", "code"),
    [
        (BOB, "set-budget", SetBudget(DATA, 999, "1e-05"), "not-owner"),
        (BOB, "remove-budget", RemoveBudget(DATA), "not-owner"),
        (BOB, "release-key", KeyRelease(DATA, BOB), "not-owner"),
        (BOB, "withhold-key", KeyRelease(DATA, CID), "not-owner"),
        (ADA, "set-budget", SetBudget("ada/none", 1, "1e-05"), "unknown-data"),
        (ADA, "set-budget", SetBudget(DATA, 0, "1e-05"), "bad-budget"),
        (ADA, "set-budget", SetBudget(DATA, privacy.LIMIT_MAX + 1, "1e-05"), "bad-budget"),
        *((ADA, "set-budget", SetBudget(DATA, 1, text), "bad-budget") for text in ("nan", "1e-00", "0e-05", "1e-999")),
        (ADA, "release-key", KeyRelease(DATA, OrgId("eve")), "unknown-recipient"),
        (ADA, "withhold-key", KeyRelease(DATA, BOB), "already"),
    ],
)
def test_invalid_calls_are_rejected(org, method, call, code):
    assert Ledger().refused(org, method, call) == code


def test_keys_are_sealed_and_fetched_only_while_they_are_released():
    ledger = Ledger()
    request, _ = ledger.call(CID, "request", Ask(DATA, "tests", Operation.DOWNLOAD, None, ""), contract=ACCESS)
    ledger.call(ADA, "grant", Grant(request), contract=ACCESS)

    def require_withheld():
        for org, method, call in ((CID, "fetch", Fetch(request, 2)), (ADA, "seal", Seal(request, 2, ZERO_DIGEST))):
            with pytest.raises(Rejected, match="key-withheld"):
                ledger.call(org, method, call, contract=ACCESS)

    ledger.call(ADA, "release-key", KeyRelease(DATA, BOB))
    require_withheld()
    ledger.call(ADA, "release-key", KeyRelease(DATA, CID))
    ledger.call(CID, "fetch", Fetch(request, 2), contract=ACCESS)
    ledger.call(ADA, "withhold-key", KeyRelease(DATA, CID))
    require_withheld()


def test_budgets_need_protocol_version_2():
    assert Ledger(None, protocol=1).refused(ADA, "set-budget", SetBudget(DATA, 1, "1e-05")) == "unknown-method"
