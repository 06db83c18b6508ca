"""The charges of private queries, against callers that use no client."""

from dataclasses import replace

import pytest

from node.base.types import ZERO_DIGEST
from node.ledger.contracts import privacy, sharing, studies
from node.ledger.contracts import training as t
from node.ledger.contracts.studies import Approve, AskPrivate, PrivacyLimit, PrivateTerms, Withdraw
from tests.tools.study_bench import ANALYST, STAGES, StudyBench

LIMIT, BUDGET, COST = 1_000, 1_500, 400


class PrivateBench(StudyBench):
    """A proposed private study, whose owners each have a data set with a budget."""

    def __init__(self, count=3):
        super().__init__(count)
        self.guarded, self.id, self.asks = self.id, self.propose(), 0
        for org in self.owners:
            self.register(org)
            self.set_budget(org, BUDGET)

    def propose(self, limit=LIMIT, unit=None, **changes):
        return self.bench.call(ANALYST, "propose-private", self.proposal(limit, unit, **changes))[0]

    def proposal(self, limit=LIMIT, unit=None, **changes):
        return PrivateTerms(replace(self.terms, **changes), PrivacyLimit(limit, unit))

    def register(self, org, name="rows", commitment=ZERO_DIGEST):
        self.bench.call(org, "register", sharing.Register(name, commitment), contract=sharing.SHARING)

    def set_budget(self, org, limit, unit=None):
        call = privacy.SetBudget(f"{org}/rows", limit, "1e-05")
        method = ("set-budget", call) if unit is None else ("set-person-budget", privacy.SetPersonBudget(call, unit))
        self.bench.call(org, *method, contract=privacy.PRIVACY)

    def remove_budget(self, org):
        self.bench.call(org, "remove-budget", privacy.RemoveBudget(f"{org}/rows"), contract=privacy.PRIVACY)

    def consent(self, org, id_=None, **changes):
        return replace(Approve(id_ or self.id, ZERO_DIGEST, 10, (t.Used(f"{org}/rows", 1, None),)), **changes)

    def activate(self, id_=None):
        self.id = id_ or self.id
        for org in self.study.terms.owners:
            self.bench.call(org, "approve", self.consent(org))
        return self

    def question(self, cost=COST):
        return AskPrivate(self.id, "count", 3, b"%d" % self.asks, cost)

    def ask(self, cost=COST):
        self.query = self.bench.call(ANALYST, "ask-private", self.question(cost))[0]
        self.asks += 1
        return self

    def refusal(self, cost=COST):
        return self.bench.refused(ANALYST, "ask-private", self.question(cost))

    @property
    def spent(self):
        """The study's spending, then that of each data set."""
        return [self.study.spent, *(privacy.spent(self.bench.view.ledger, f"{org}/rows") for org in self.owners)]

    @property
    def remaining(self):
        return studies.remaining(self.bench.view.ledger, self.study)


@pytest.fixture
def world():
    return PrivateBench().activate()


@pytest.mark.parametrize("owners", [1, 2, 3])
def test_a_query_is_charged_once_when_it_is_asked(owners):
    world = PrivateBench(owners).activate()

    asked = world.ask().spent
    world.to("closing").by_all(world.finish())

    assert asked == [COST] * (1 + owners)
    assert (world.job.state, world.job.privacy_cost) == (t.JobState.DONE, COST)
    assert world.spent == [2 * COST] * (1 + owners)


def test_queries_stop_at_the_limit_and_at_each_budget(world):
    assert [world.refusal(cost) for cost in (0, -1, LIMIT + 1)] == ["bad-cost", "bad-cost", "over-limit"]
    world.set_budget("m1", COST + 5)
    world.ask()
    assert (world.remaining, world.refusal(6), world.spent) == (5, "over-budget", [COST] * 4)

    world.set_budget("m1", BUDGET)
    world.ask(LIMIT - COST)

    assert (world.remaining, world.refusal(1), world.spent) == (0, "over-limit", [LIMIT] * 4)


def test_another_study_has_its_own_limit_and_shares_the_budgets(world):
    world.ask(LIMIT).activate(world.propose())

    assert (world.study.spent, world.remaining) == (0, BUDGET - LIMIT)
    assert world.refusal(BUDGET - LIMIT + 1) == "over-budget"


ENDINGS = {
    "cancel": lambda world: world.call(ANALYST, "end-query", t.EndQuery(world.query)),
    "withdraw": lambda world: world.bench.call("m1", "withdraw", Withdraw(world.id, "")),
    "amend": lambda world: world.activate(world.propose(amends=world.id)),
    "decline": lambda world: (
        world.call("m1", "leave", t.Leave(world.query, "no"))
        if world.job.active
        else world.call("m1", "refuse", t.Refuse(world.query, "no"))
    ),
}


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("stage", STAGES)
def test_a_query_is_refunded_only_until_it_starts(world, stage, ending):
    world.to(stage)

    ENDINGS[ending](world)

    assert world.job.expires_ms is None
    assert world.spent == [COST * (stage != STAGES[0])] * 4


def test_a_query_that_ends_in_a_later_round_is_not_refunded(world):
    world.to("closing").by_all(world.have())
    assert (world.job.training_round, world.job.phase) == (2, t.Phase.REDUCING)

    ENDINGS["cancel"](world)

    assert world.spent == [COST] * 4


def test_the_withdrawal_of_a_query_refunds_it_once(world):
    world.ask(1).ask().call("m0", *world.approval("m0"))

    world.call(ANALYST, "withdraw", t.Withdraw(world.query))

    assert world.spent == [1] * 4


def test_an_identical_query_must_say_that_it_repeats(world):
    question = world.question()
    world.ask()

    assert world.bench.refused(ANALYST, "ask-private", question) == "asked-before"
    world.bench.call(ANALYST, "ask-private", replace(question, repeats=1))
    assert world.spent == [2 * COST] * 4


def test_each_kind_of_study_takes_only_its_own_kind_of_query(world):
    assert world.bench.refused(ANALYST, "ask", studies.Ask(world.id, "count", 1, b"")) == "bad-cost"
    StudyBench.activate(world, world.guarded)
    assert world.bench.refused(ANALYST, "ask-private", replace(world.question(), study=world.guarded)) == "not-private"


def test_an_exact_job_cannot_claim_a_cost(world):
    terms = t.JobTerms("a", "tests", world.owners, 1, 3, b"{}")
    named = t.named_terms(t.exact_options(3, None, COST))

    assert world.refused(ANALYST, "propose-job", t.ProposeJob(terms, named)) == "bad-exact"


def test_an_approval_needs_one_data_set_with_a_budget_in_the_unit():
    world = PrivateBench()
    world.register("m0", "plain")
    world.register("m0", commitment=bytes(31) + b"1")
    world.set_budget("m1", BUDGET, "patient")
    versions = tuple(t.Used("m0/rows", number, None) for number in (1, 2))

    for used in ((), (t.Used("m0/plain", 1, None),), versions):
        assert world.bench.refused("m0", "approve", world.consent("m0", used=used)) == "no-budget"
    assert world.bench.refused("m0", "approve", world.consent("m0", incomplete=("age",))) == "bad-incomplete"
    assert world.bench.refused("m1", "approve", world.consent("m1")) == "other-unit"
    assert world.bench.refused("m0", "approve", world.consent("m0", world.propose(unit="patient"))) == "other-unit"
    assert world.bench.refused("m0", "approve", world.consent("m0", world.guarded)) == "has-budget"


def test_a_grantee_needs_the_key_and_cannot_add_the_same_rows_again():
    world, release = PrivateBench(), privacy.KeyRelease("m0/rows", "m1")
    grant = world.bench.call("m0", "authorize", sharing.Authorize("m0/rows", "m1"), contract=sharing.SHARING)[0]
    borrowed = world.consent("m1", used=(t.Used("m0/rows", 1, grant),))
    assert world.bench.refused("m1", "approve", borrowed) == "key-withheld"

    world.bench.call("m0", "release-key", release, contract=privacy.PRIVACY)
    world.bench.call("m1", "approve", borrowed)

    assert world.bench.refused("m0", "approve", world.consent("m0")) == "same-data"


def test_a_removed_or_converted_budget_stops_queries_and_keeps_what_was_spent(world):
    world.set_budget("m2", BUDGET, "patient")
    assert world.refusal() == "other-unit"
    world.remove_budget("m2")
    assert (world.refusal(), world.remaining) == ("no-budget", 0)
    world.set_budget("m2", BUDGET)
    world.to("reducing").ask(7).remove_budget("m2")

    ENDINGS["cancel"](world)
    world.set_budget("m2", COST + 1)

    assert (world.spent, world.remaining) == ([COST] * 4, 1)


def test_all_versions_share_one_account_even_on_branches_and_across_levels(world):
    origin = world.to("reducing").id
    detour = world.amend()
    branches = world.propose(amends=origin), world.propose(LIMIT + 50, amends=detour)

    world.activate(branches[0]).ask(500)
    world.activate(branches[1])

    assert (world.study.spent, world.refusal(151)) == (900, "over-limit")
    world.ask(150).id = branches[0]
    assert (world.remaining, world.refusal(1)) == (0, "over-limit")


def test_an_amendment_cannot_understate_or_convert_what_was_spent(world):
    early = world.propose(COST - 1, amends=world.id)
    world.to("reducing")

    def refusal(*limit):
        return world.bench.refused(ANALYST, "propose-private", world.proposal(*limit, amends=world.id))

    assert [refusal(COST - 1), refusal(LIMIT, "patient")] == ["below-spent", "spent-in-other-unit"]
    assert [refusal(0), refusal(10**11), refusal(LIMIT, "")] == ["bad-limit", "bad-limit", "bad-unit"]
    assert world.bench.refused("m0", "approve", world.consent("m0", early)) == "below-spent"


def test_only_guarded_queries_need_consent_to_leave_an_owner_out(world):
    world.ask().bench.call("m2", "withdraw", Withdraw(world.id, ""))
    world.propose(amends=world.id, owners=("m0", "m1"))
    assert world.study.allow_without == world.owners

    StudyBench.activate(world, world.guarded).bench.call(ANALYST, "ask", studies.Ask(world.guarded, "count", 1, b""))
    world.bench.call("m2", "withdraw", Withdraw(world.guarded, ""))
    smaller = world.proposal(amends=world.guarded, owners=("m0", "m1"))
    assert world.bench.refused(ANALYST, "propose-private", smaller) == "no-consent"


def test_protocol_3_has_no_private_studies():
    world = StudyBench(protocol=3).activate()

    for call in (
        ("propose-private", PrivateTerms(world.terms, PrivacyLimit(LIMIT, None))),
        ("ask-private", AskPrivate(world.id, "count", 1, b"", 1)),
    ):
        assert world.bench.refused(ANALYST, *call) == "unknown-method"
