"""A member follows a successor whose founders may have forged its state."""

import pytest

from node.app.admin.refounding.following import plan_following
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.unconfirmed import unconfirmed
from node.base.types import ZERO_DIGEST, genesis_signing_bytes
from node.core.permits import Kind, Name, Permit, Refusal, gate
from node.core.permits.journal import data_account
from node.edge.storage import write_genesis_draft
from node.ledger.contracts import agreements, privacy, rules, sharing, studies, training
from node.ledger.contracts.agreements import Operation
from node.ledger.memory import MemoryState
from node.ledger.refounding.successor import derive_successor
from tests.tools.stopped_network import StoppedNetwork
from tests.tools.study_bench import KEY, SIGNATURE

pytestmark = pytest.mark.tier("ci")

TRIO, FOUNDERS, DATA = ("ada", "bob", "cid"), ("ada", "bob"), "cid/rows"
TERMS = agreements.Terms("pact", ("ada", "cid"), (DATA,), ("tests",), (Operation.DOWNLOAD,), 1 << 41, "")


def rule_set(condition):
    line = rules.Line(condition, rules.Outcome.ALLOW, "")
    return rules.RuleSet("door", ("rows",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, ""))


LOOSENINGS = {
    "raised": (Kind.BUDGET, privacy.NAME, "set-budget", privacy.SetBudget(DATA, 2_000, "1e-05")),
    "removed": (Kind.BUDGET, privacy.NAME, "remove-budget", privacy.RemoveBudget(DATA)),
    "key": (Kind.KEY, privacy.NAME, "release-key", privacy.KeyRelease(DATA, "ada")),
    "grant": (Kind.GRANT, sharing.NAME, "authorize", sharing.Authorize(DATA, "ada")),
    "rule": (Kind.RULE, rules.NAME, "deploy", rules.Deploy(rule_set("true"))),
    "agreement": (Kind.AGREEMENT, agreements.NAME, "draft", TERMS),
}


@pytest.fixture
def net(tmp_path):
    """The member cid has spent 600 of its budget of 1,000, and has no journal yet."""
    net = StoppedNetwork(tmp_path, TRIO)
    net.call("cid", sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
    net.call("cid", privacy.NAME, "set-budget", privacy.SetBudget(DATA, 1_000, "1e-05"))
    expires_ms = net.last.block.header.time_ms + 10**8
    terms = studies.StudyTerms("heart", "tests", ("cid",), ("ada",), ("count",), 9, expires_ms, b"p")
    private = studies.PrivateTerms(terms, studies.PrivacyLimit(1_000, None))
    study = net.call("ada", studies.CONTRACT, "propose-private", private)
    used = (training.Used(DATA, 1, None),)
    net.call("cid", studies.CONTRACT, "approve", studies.Approve(study, ZERO_DIGEST, 10, used))
    query = net.call("ada", studies.CONTRACT, "ask-private", studies.AskPrivate(study, "count", 1, b"", 600))
    approval = training.ApproveSigned(training.Approve(query, ZERO_DIGEST, 10, used), KEY, SIGNATURE)
    net.call("cid", training.CONTRACT, "approve-signed", approval)
    return net


def follow(net):
    """Refound from the state of `net`, whatever cid has stored. Returns what cid sees in the successor."""
    successor = derive_successor(net.genesis.body, net.last.block.header, net.state, FOUNDERS)
    signatures = {org: net.organisation(org).sign(genesis_signing_bytes(successor.body)) for org in FOUNDERS}
    write_genesis_draft(net.root / "successor.json", successor.body, signatures)
    plan_following(net.folder("cid"), "cid", net.root / "successor.json").perform()
    state = MemoryState()
    state.apply(successor.writes)
    return Shown("cid", state, journal_of(net.folder("cid")).read())


def test_honest_successor_needs_no_confirmation(net):
    assert unconfirmed(follow(net)) == []


@pytest.mark.parametrize("loosening", LOOSENINGS)
def test_call_in_the_members_name_is_reported_and_permits_nothing(net, loosening):
    kind, *call = LOOSENINGS[loosening]
    net.storing = []
    net.call("cid", *call)

    shown = follow(net)

    assert [permit.name.kind for permit in unconfirmed(shown)] == [kind]
    assert {permit.name.kind for permit in shown.journal.permits()} == {Kind.MEMBER, Kind.BUDGET}
    assert (shown.journal.budget(DATA).limit, shown.journal.total(data_account(DATA))) == (1_000, 600)


def test_upgrade_after_following_takes_the_budget_and_spending_from_the_retired_ledger(net):
    folder = net.folder("cid")
    follow(net)
    folder.permits.unlink()
    folder.format.write_text("lepton folder 3\n")
    folder.baseline.touch()

    journal = journal_of(folder).read()

    assert (journal.budget(DATA).limit, journal.total(data_account(DATA))) == (1_000, 600)


@pytest.mark.parametrize("has_ledger", [True, False])
def test_following_stops_approvals_that_never_reached_the_old_ledger(net, has_ledger):
    names = [Name.of(kind, ZERO_DIGEST) for kind in (Kind.JOB, Kind.STUDY, Kind.TASK)]
    journal_of(net.folder("cid")).append(*(Permit(name, "") for name in names))
    if not has_ledger:
        net.folder("cid").ledger.unlink()

    journal = follow(net).journal

    assert {gate.why_ended(journal, name, 0) for name in names} == {Refusal.STOPPED}
