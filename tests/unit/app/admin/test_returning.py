"""A member follows a successor whose founders may have forged its state."""

import asyncio
from dataclasses import replace

import pytest
from node.app.daemon.consent.returned import BaselineCheck

from node.app.admin.refounding.following import plan_following
from node.app.daemon.consent.gate import ConsentGate
from node.app.daemon.consent.pending import PendingState
from node.app.folder.approved_data import ApprovedRows, archive_selection
from node.app.folder.commitments import SALT_BYTES, commit_data, keep
from node.app.folder.withdrawals import Withdrawal, WithdrawalFiles
from node.base.codec import decode, encode
from node.base.ports import Writes
from node.base.types import ZERO_DIGEST, genesis_signing_bytes
from node.edge.storage import write_genesis_draft
from node.ledger import system
from node.ledger.contracts import access, agreements, privacy, rules, sharing, studies, training
from node.ledger.contracts.access.types import Ask, Grant, Request, Revoke
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.training.query_charges import Account
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.ledger.refounding.successor import derive_successor
from node.ledger.tree import updated
from node.ml.ports import LearnerError
from tests.tools.stopped_network import StoppedNetwork

TRIO, FOUNDERS, DATA = ("ada", "bob", "cid"), ("ada", "bob"), "cid/rows"
ASK = Ask(DATA, "tests", Operation.DOWNLOAD, None, "")
TERMS = agreements.Terms("pact", ("ada", "cid"), (DATA,), ("tests",), (Operation.DOWNLOAD,), 1 << 41, "")


def rule_set(condition):
    line = rules.Line(condition, rules.Outcome.ALLOW, "")
    return rules.RuleSet("door", ("rows",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, ""))


LOOSENINGS = {
    "budget of 2000": (privacy.NAME, "set-budget", privacy.SetBudget(DATA, 2_000, "1e-05")),
    "no privacy budget": (privacy.NAME, "remove-budget", privacy.RemoveBudget(DATA)),
    "released to ada": (privacy.NAME, "release-key", privacy.KeyRelease(DATA, "ada")),
    "ada may receive cid/rows": (sharing.NAME, "authorize", sharing.Authorize(DATA, "ada")),
    "access rules cid/door": (rules.NAME, "deploy", rules.Deploy(rule_set("true"))),
    "agreement pact": (agreements.NAME, "draft", TERMS),
}


@pytest.fixture
def net(tmp_path):
    """A private study has spent 600 of each budget of 1,000."""
    net = StoppedNetwork(tmp_path, TRIO)
    for org in TRIO:
        net.call(org, sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
        net.call(org, privacy.NAME, "set-budget", privacy.SetBudget(f"{org}/rows", 1_000, "1e-05"))
    terms = studies.StudyTerms(
        "heart", "tests", TRIO, ("ada",), ("count",), 9, net.last.block.header.time_ms + 10**8, b"p"
    )
    study = net.call(
        "ada", studies.CONTRACT, "propose-private", studies.PrivateTerms(terms, studies.PrivacyLimit(1_000, None))
    )
    for org in TRIO:
        used = (training.Used(f"{org}/rows", 1, None),)
        net.call(org, studies.CONTRACT, "approve", studies.Approve(study, ZERO_DIGEST, 10, used))
    net.call("ada", studies.CONTRACT, "ask-private", studies.AskPrivate(study, "count", 1, b"", 600))
    return net


def follow(net):
    """Refound from the state of `net`, whatever cid has stored, and readmit cid. Returns its check and its gate."""
    successor = derive_successor(net.genesis.body, net.last.block.header, net.state, FOUNDERS)
    signatures = {org: net.organisation(org).sign(genesis_signing_bytes(successor.body)) for org in FOUNDERS}
    write_genesis_draft(net.root / "successor.json", successor.body, signatures)
    plan_following(net.folder("cid"), "cid", net.root / "successor.json").perform()
    members = net.state.get(system.MEMBERS_KEY)
    net.storing, net.state = [], MemoryState()
    net.state.apply(successor.writes)
    forge(net, {system.MEMBERS_KEY: members})
    pending = PendingState("cid", net.genesis.body.digest, net.state, WithdrawalFiles(net.folder("cid")))
    check = BaselineCheck(net.folder("cid"), pending)
    return check, ConsentGate("cid", pending, None, None, lambda: False, check.why_paused)


def forge(net, entries):

    changes = tuple(sorted(entries.items()))
    tree = updated(net.state, changes)
    net.state.apply(Writes(changes, tree.pages, tree.top_levels))


def run(net, org, contract, method, payload):
    """Put a call into the successor's state, without anyone's signature."""

    overlay = Overlay(net.state)
    caller = PendingState(org, net.genesis.body.digest, net.state, WithdrawalFiles(net.folder(org)))
    assert caller.apply(overlay, Withdrawal(contract, method, encode(payload)))
    forge(net, {key: None for key, _ in net.state.scan(b"")} | dict(overlay.scan(b"")))


def own(net, check, contract, method, payload):
    check.note([(contract, method, encode(payload))])
    run(net, "cid", contract, method, payload)


def test_an_honest_successor_and_the_members_own_calls_cause_no_pause(net):
    request = net.call("ada", access.NAME, "request", ASK)
    check, gate = follow(net)

    assert gate.why_paused() is None
    calls = [call for name, call in LOOSENINGS.items() if name != "no privacy budget"]
    for call in (*calls, (access.NAME, "grant", Grant(request)), LOOSENINGS["no privacy budget"]):
        own(net, check, *call)
        assert gate.why_paused() is None, call


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("expected", LOOSENINGS)
def test_a_call_in_the_members_name_before_or_after_the_refounding_pauses(net, expected, when):
    net.storing = []
    if when == "before":
        net.call("cid", *LOOSENINGS[expected])
    _, gate = follow(net)
    if when == "after":
        assert gate.why_paused() is None
        run(net, "cid", *LOOSENINGS[expected])

    assert expected in gate.why_paused()


@pytest.mark.parametrize(
    ("entries", "kept"),
    [
        ({b"privacy/spent/cid/rows": None}, "0%"),
        ({b"privacy/charge/cid/rows/00/cid": encode(privacy.Charge(DATA, ZERO_DIGEST, "cid", 300))}, "50%"),
    ],
)
def test_reset_spending_or_a_charge_planted_for_a_refund_pauses_until_the_operator_accepts_it(net, entries, kept):
    check, gate = follow(net)
    forge(net, entries)
    own(net, check, *LOOSENINGS["budget of 2000"])

    assert f"cid/rows keeps only {kept} of its privacy spending" in gate.why_paused()
    net.folder("cid").baseline.unlink()
    assert gate.why_paused() is None


def test_a_study_that_is_reset_or_reopened_pauses(net):
    old = dict((*net.state.scan(b"studies/study/"), *net.state.scan(b"training/job/")))
    _, gate = follow(net)
    forge(net, old | {key: None for key, _ in net.state.scan(b"training/account/")})

    assert "keeps only 0%" in gate.why_paused()
    assert gate.why_paused().count("of the old chain is open") == 2


@pytest.mark.parametrize("has_ledger", [True, False])
def test_approvals_that_never_reached_the_old_ledger_read_no_rows_on_the_successor(net, has_ledger):
    folder, (old, archived, new) = net.folder("cid"), (bytes([number]) * 32 for number in (1, 2, 3))
    (table := folder.root / "rows.csv").write_text("age\n40\n")
    selection = commit_data(table, table.name, bytes(SALT_BYTES))
    for id_ in (old, archived):
        keep(folder.approvals, id_.hex(), selection)
    archive_selection(folder.approvals, archived)
    if not has_ledger:
        folder.ledger.unlink()
    follow(net)
    keep(folder.approvals, new.hex(), selection)
    rows = ApprovedRows("cid", folder, MemoryState(), None, None)

    for reading in (rows.path(old), *(rows.study_table(id_, selection.commitment) for id_ in (old, archived))):
        with pytest.raises(LearnerError, match="ended when this member followed"):
            asyncio.run(reading)
    assert asyncio.run(rows.path(new)) == table


@pytest.mark.parametrize(("spent", "is_paused"), [(1_000, False), (1_001, True)])
def test_spending_beyond_a_budget_or_a_studys_limit_pauses(net, spent, is_paused):
    ((key, record),) = net.state.scan(b"studies/study/")
    ((account, _),) = net.state.scan(b"training/account/")
    _, gate = follow(net)
    forge(net, {b"privacy/spent/cid/rows": encode(spent), key: record, account: encode(Account(spent))})

    assert ("cid/rows has spent more than its privacy budget" in gate.why_paused()) == is_paused
    assert ("has spent more than its limit" in gate.why_paused()) == is_paused


def test_a_revocation_that_the_successor_lacks_pauses_until_it_is_repeated(net):
    request = net.call("ada", access.NAME, "request", ASK)
    net.call("cid", access.NAME, "grant", Grant(request))
    granted = dict(net.state.scan(b"access/"))
    net.call("cid", access.NAME, "revoke", Revoke(request, "no"))
    check, gate = follow(net)
    forge(net, granted)

    assert "grants ada download on cid/rows" in gate.why_paused()
    own(net, check, access.NAME, "revoke", Revoke(request, "no"))
    assert gate.why_paused() is None


def test_only_grants_that_the_members_rules_give_are_accepted(net):
    net.call("cid", rules.NAME, "deploy", rules.Deploy(rule_set('requester == "ada"')))
    _, gate = follow(net)
    run(net, "ada", access.NAME, "request", ASK)
    assert gate.why_paused() is None

    ((key, value),) = net.state.scan(b"access/request/")

    forge(net, {key: encode(replace(decode(Request, value), requester="bob"))})
    assert "grants bob download" in gate.why_paused()


def test_a_malformed_state_pauses(net):
    _, gate = follow(net)
    forge(net, {b"privacy/budget/cid/rows": b"\xff"})

    assert "the comparison failed" in gate.why_paused()
