"""What protocol 6 adds to access rules: asking a person, the privacy budget, and replacing scheduled versions."""

import pytest

from node.base.codec import encode
from node.base.ports import Writes
from node.ledger.contracts import access, privacy, rules, sharing
from node.ledger.contracts.access import State
from node.ledger.contracts.contract import BAD_PAYLOAD, Rejected, view
from node.ledger.contracts.rules import Deploy, Line, Otherwise, Outcome, RuleSet, Upgrade
from node.testing.contract_bench import ContractBench

DATA = "ada/book"


def rule_set(when, then=Outcome.ALLOW, otherwise=Outcome.REFUSE, data=("book",)):
    return RuleSet("door", data, (), (Line(when, then, "One moment."),), Otherwise(otherwise, ""))


def bench(deployed, protocol=6):
    ledger = ContractBench(rules.RULES, ("ada", "bob"), protocol=protocol)
    ledger.call("ada", "register", sharing.Register("book", bytes(32)), contract=sharing.SHARING)
    ledger.call("ada", "deploy", Deploy(deployed))
    return ledger


def request(ledger):
    call = access.Ask(DATA, f"purpose {ledger.height}", access.Operation.TRAIN, None, "")
    id_, _ = ledger.call("bob", "request", call, contract=access.ACCESS)
    return id_, access.store.request(view(ledger.state, access.NAME), id_)


def test_ask_leaves_the_request_to_a_person():
    ledger = bench(rule_set("true", Outcome.ASK))

    id_, record = request(ledger)

    assert (record.state, record.why) == (State.WAITING, "By line 1 of ada/door, version 1: One moment.")
    ledger.call("ada", "grant", access.Grant(id_), contract=access.ACCESS)
    granted = access.store.request(view(ledger.state, access.NAME), id_)
    assert (granted.state, granted.why, granted.rule_line) == (State.GRANTED, "", 0)


@pytest.mark.parametrize("asking", [rule_set("true", Outcome.ASK), rule_set("true", otherwise=Outcome.ASK)])
def test_ask_is_an_undecodable_payload_before_protocol_6(asking):
    ledger = bench(rule_set("true"), protocol=5)

    for method, call in (("deploy", Deploy(asking)), ("upgrade", Upgrade(asking, 1))):
        with pytest.raises(Rejected) as rejected:
            ledger.call("ada", method, call)
        assert (rejected.value.code, rejected.value.reason) == ("bad-payload", BAD_PAYLOAD)


def test_budget_is_undeclared_before_protocol_6_even_if_cached():
    reading = rule_set("budget.present")
    bench(reading)

    assert bench(rule_set("true"), 5).refused("ada", "upgrade", Upgrade(reading, 0)) == "rule-does-not-type-check"


@pytest.mark.parametrize(("spent", "percent"), [(0, 100), (1, 99), (500, 50), (999, 0), (1000, 0)])
def test_rule_reads_the_remaining_budget(spent, percent):
    ledger = bench(rule_set(f"budget.present && budget.percent_left == {percent}"))
    ledger.call("ada", "set-budget", privacy.SetBudget(DATA, 1000, "1e-05"), contract=privacy.PRIVACY)
    ledger.state.apply(Writes(((f"privacy/spent/{DATA}".encode(), encode(spent)),), (), ()))

    assert request(ledger)[1].state is State.GRANTED


def test_reading_a_missing_budget_refuses():
    ledger = bench(rule_set("budget.percent_left < 20", Outcome.REFUSE, Outcome.ALLOW))

    assert request(ledger)[1].state is State.REFUSED


@pytest.mark.parametrize("from_height", [0, 50, 100, 200])
def test_upgrade_replaces_the_scheduled_version(from_height):
    ledger = bench(rule_set("true"))
    ledger.call("ada", "upgrade", Upgrade(rule_set("1 < 2"), 100))

    ledger.call("ada", "upgrade", Upgrade(rule_set("false"), from_height))

    assert [planned.number for planned in rules.schedule_of(ledger.view, "ada/door").planned] == [1, 3]
    assert request(ledger)[1].state is (State.GRANTED if from_height else State.REFUSED)


def test_closing_despite_a_scheduled_version_leaves_requests_to_people():
    ledger = bench(rule_set("false"))
    ledger.call("ada", "upgrade", Upgrade(rule_set("true"), 100))

    ledger.call("ada", "upgrade", Upgrade(rule_set("false", data=()), 0))

    assert request(ledger)[1].state is State.WAITING
