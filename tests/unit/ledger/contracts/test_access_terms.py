"""The terms of grants on the ledger."""

from dataclasses import replace

import pytest

from node.ledger.contracts import access, agreements, rules, sharing
from node.ledger.contracts.access import Ask, AskSeveral, Availability, Fetch, GrantOnTerms, GrantTerms, State, store
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Rejected
from node.testing.contract_bench import ContractBench

DATA, PURPOSE, EXPIRES_MS = "ada/book", "scoring", 9_000_000
DOWNLOAD, TRAIN, COMPUTE = Operation.DOWNLOAD, Operation.TRAIN, Operation.COMPUTE
ASK = Ask(DATA, PURPOSE, DOWNLOAD, None, "")


def registered(protocol=6):
    bench = ContractBench(access.ACCESS, ("ada", "bob", "cid"), protocol=protocol)
    for number in (1, 2, 3):
        register(bench, number)
    return bench


def register(bench, number):
    bench.call("ada", "register", sharing.Register("book", bytes([number]) * 32), contract=sharing.SHARING)


def agreed(bench):
    """An agreement on downloads of versions 2 and 3."""
    scope = agreements.Scope((agreements.DataVersions(DATA, (2, 3)),))
    terms = agreements.Terms("Pilot", ("ada", "bob"), (DATA,), (PURPOSE,), (DOWNLOAD,), EXPIRES_MS, "", scope)
    id_, _ = bench.call("ada", "draft", terms, contract=agreements.AGREEMENTS)
    bench.call("bob", "sign", agreements.Sign(id_), contract=agreements.AGREEMENTS)
    return id_


def deploy(bench, operation, outcome):
    """A rule that allows all other operations."""
    line = rules.Line(f'operation == "{operation}"', outcome, "")
    rule_set = rules.RuleSet("door", ("book",), (), (line,), rules.Otherwise(rules.Outcome.ALLOW, ""))
    bench.call("ada", "deploy", rules.Deploy(rule_set), contract=rules.RULES)


def test_effective_terms_combine_the_grant_and_its_agreement():
    bench = registered()
    stated = GrantTerms((DOWNLOAD,), (2,), EXPIRES_MS - 5, agreement=agreed(bench))
    id_, _ = bench.call("bob", "request", ASK)

    bench.call("ada", "grant-terms", GrantOnTerms(id_, stated))

    assert access.grant_terms(bench.state, id_) == replace(stated, beneficiaries=("ada", "bob"))
    bench.call("bob", "fetch", Fetch(id_, 2))
    assert list(store.due(bench.view, "ada")) == [(id_, 2)]
    with pytest.raises(Rejected, match="version-outside"):
        bench.call("bob", "fetch", Fetch(id_, 3))
    assert access.grant_refusal(bench.state, id_, time_ms=EXPIRES_MS - 6) is None
    assert access.grant_refusal(bench.state, id_, time_ms=EXPIRES_MS - 5).code == "expired"


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"operations": ()}, "at least one operation"),
        ({"operations": (COMPUTE,)}, "only for: download, train"),
        ({"operations": (DOWNLOAD, TRAIN)}, "agreement allows only"),
        ({"versions": ()}, "1 to 256 versions"),
        ({"versions": (4,)}, "no version 4"),
        ({"versions": (1, 2)}, "does not cover version 1"),
        ({"ends_ms": 1}, "in the future"),
        ({"beneficiaries": ("bob", "ada")}, "ascending"),
        ({"beneficiaries": ("ada",)}, "include the owner and the requester"),
        ({"beneficiaries": ("ada", "bob", "cid")}, "does not let cid benefit"),
        ({"ruled": (2,)}, "Only an access rule"),
    ],
)
def test_invalid_terms_are_rejected(change, reason):
    bench = registered()
    terms = replace(GrantTerms((DOWNLOAD,), agreement=agreed(bench)), **change)
    id_, _ = bench.call("bob", "request", ASK)

    with pytest.raises(Rejected, match=reason):
        bench.call("ada", "grant-terms", GrantOnTerms(id_, terms))


@pytest.mark.parametrize(
    ("protocol", "refused", "has_agreement", "trains"),
    [
        (6, "compute", False, True),
        (6, "train", False, False),
        (6, "compute", True, False),
        (5, "compute", False, False),
    ],
)
def test_download_by_rule_trains_only_if_rule_and_agreement_allow_it(protocol, refused, has_agreement, trains):
    bench = registered(protocol)
    deploy(bench, refused, rules.Outcome.REFUSE)

    id_, _ = bench.call("bob", "request", replace(ASK, agreement=agreed(bench) if has_agreement else None))

    assert access.why_not_usable(bench.state, id_, "bob", DATA, DOWNLOAD, time_ms=0) is None
    assert (access.why_not_usable(bench.state, id_, "bob", DATA, TRAIN, time_ms=0) is None) == trains


@pytest.mark.parametrize(("outcome", "state"), [("ALLOW", "GRANTED"), ("ASK", "WAITING"), ("REFUSE", "REFUSED")])
def test_strictest_decision_applies_to_several_operations(outcome, state):
    bench = registered()
    deploy(bench, "compute", rules.Outcome[outcome])

    id_, _ = bench.call("bob", "request-several", AskSeveral(DATA, PURPOSE, TRAIN, None, "", (COMPUTE,)))

    assert store.request(bench.view, id_).state is State[state]
    assert access.grant_terms(bench.state, id_).operations == (TRAIN, COMPUTE)


def test_waiting_request_cannot_be_repeated_from_protocol_6():
    old, new = registered(5), registered(6)
    for bench in (old, old, new):
        bench.call("bob", "request", ASK)

    with pytest.raises(Rejected, match="already-requested"):
        new.call("bob", "request", replace(ASK, words="Please."))


def test_removed_data_is_closed_until_it_is_restored_or_has_a_new_version():
    bench, removal = registered(), Availability(DATA, 3)
    with pytest.raises(Rejected, match="not-owner"):
        bench.call("bob", "close", removal)

    bench.call("ada", "close", removal)
    with pytest.raises(Rejected, match="removed-data"):
        bench.call("bob", "request", ASK)
    bench.call("ada", "reopen", removal)
    bench.call("bob", "request", ASK)

    bench.call("ada", "close", removal)
    register(bench, 4)
    bench.call("cid", "request", ASK)
    with pytest.raises(Rejected, match="not-latest"):
        bench.call("ada", "close", removal)
