"""`lepton network refound --reset-time`, and `lepton recover --date`, on stopped folders."""

import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from typer.testing import CliRunner

from node.app.consent.entries.offers import offer_name, offer_versions
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.voting import read_confirmed_ms
from node.app.text.timestamps import DAY_MS
from node.base.codec import encode
from node.base.types import ZERO_DIGEST
from node.cli.main import lepton
from node.core.permits import Kind, Name, Permit, Stop
from node.core.permits.gate import Refusal, why_ended
from node.edge.storage.refounding import read_record, write_record
from node.ledger import system
from node.ledger.contracts import access, agreements, resources, sharing
from node.ledger.contracts.access.terms import GrantTerms
from node.ledger.contracts.access.types import GrantOnTerms
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.tools.stopped_network import StoppedNetwork

pytestmark = pytest.mark.tier("ci")

TRIO = ("ada", "bob", "cid")
JUMP_MS = 4_000 * DAY_MS
AMOUNT = resources.Amount(1, 1)
OFFER = resources.Offer(AMOUNT, AMOUNT, DAY_MS)


@pytest.fixture
def net(tmp_path):
    return StoppedNetwork(tmp_path, TRIO)


def now_ms():
    return time.time_ns() // 1_000_000


def error_of(net, org, *words):
    done = CliRunner().invoke(lepton, ["--dir", str(net.root / org), *map(str, words)])
    return repr(done.exception) if done.exit_code else None


def step(net, org, *words, file="file"):
    return error_of(net, org, "network", "refound", net.root / file, "--yes", *words)


def reset(net, first, *others):
    assert step(net, first, "--reset-time", *(f"--with={org}" for org in others)) is None
    for org in (*others, first, *others, first):
        assert step(net, org, "--reset-time") is None
    net.resume_from(first, (first, *others))


def grant(net, ends_ms):
    request = net.call("bob", access.NAME, "request", access.Ask("ada/rows", "tests", Operation.TRAIN, None, ""))
    net.call("ada", access.NAME, "grant-terms", GrantOnTerms(request, GrantTerms((Operation.TRAIN,), ends_ms=ends_ms)))
    return request


def test_all_members_reset_the_time_and_nothing_that_expired_returns(net):
    net.call("ada", sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
    expired = grant(net, now_ms() + DAY_MS)
    lasting = grant(net, now_ms() + 2 * JUMP_MS)
    terms = agreements.Terms("Use", TRIO[:2], ("ada/rows",), ("tests",), (Operation.TRAIN,), now_ms() + DAY_MS, "")
    agreement = net.call("ada", agreements.NAME, "draft", terms)
    net.call("bob", agreements.NAME, "sign", agreements.Sign(agreement))
    net.call("ada", resources.NAME, "offer", OFFER)
    lease = net.call("bob", resources.NAME, "apply", resources.Apply(AMOUNT, DAY_MS, DAY_MS))
    net.call("ada", resources.NAME, "lend", resources.Lend((lease,)))
    net.extend(after_ms=JUMP_MS)
    before_ms = now_ms()

    reset(net, *TRIO)

    time_ms = system.head(net.state).time_ms
    assert before_ms <= time_ms <= now_ms()
    assert access.grant_refusal(net.state, expired, time_ms=time_ms).code == "expired"
    assert access.grant_refusal(net.state, lasting, time_ms=time_ms) is None
    record = agreements.agreement(view(net.state, agreements.NAME), agreement)
    assert agreements.why_not_in_force(record, time_ms=time_ms) is not None
    net.call("bob", resources.NAME, "renew", resources.Renew(lease, DAY_MS), "wrong-state")
    net.call("cid", sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
    assert error_of(net, "cid", "chain", "verify") is None


@pytest.mark.parametrize("org", ["ada", "cid"], ids=["founder", "follower"])
def test_reset_revives_nothing_in_the_journal(net, org):
    expired, stopped, lasting = (Name.of(Kind.GRANT, bytes([number]) * 32) for number in range(3))
    offer = Permit(offer_name(org), "", encode(resources.OfferTerms(OFFER)))
    entries = [
        Permit(expired, "", expires_ms=now_ms() + DAY_MS),
        Permit(stopped, ""),
        Stop(stopped, time_ms=now_ms() + JUMP_MS),
        Permit(lasting, "", expires_ms=now_ms() + 2 * JUMP_MS),
        offer,
        replace(offer, title="replaced", time_ms=now_ms() + JUMP_MS),
    ]
    journal_of(net.folder(org)).update(lambda _: entries)
    net.extend(after_ms=JUMP_MS)

    reset(net, "ada", "bob")
    assert step(net, "cid", file="ada/genesis.json") is None

    journal = journal_of(net.folder(org)).read()
    ends = [why_ended(journal, name, now_ms()) for name in (expired, stopped, lasting)]
    assert ends == [Refusal.EXPIRED, Refusal.STOPPED, None]
    assert [version.ended_ms for version in offer_versions(journal, org)] == [None]


def test_founder_cannot_impose_a_time(net):
    net.extend(after_ms=JUMP_MS)
    step(net, "ada", "--reset-time", "--with=bob")
    record = read_record(net.root / "file")
    backdated = replace(record, reset_ms=now_ms() - 31 * DAY_MS)

    assert "to agree, add --reset-time" in step(net, "bob")
    write_record(net.root / "file", backdated)
    assert "invalid signature" in step(net, "bob", "--reset-time")
    write_record(net.root / "file", replace(backdated, retirements=()))
    assert "but the clock shows" in step(net, "bob", "--reset-time")


def test_ledger_that_is_not_ahead_is_refounded_in_the_released_format(net):
    net.extend()

    assert "nothing to reset" in step(net, "ada", "--reset-time", "--with=bob")
    assert step(net, "ada", "--with=bob") is None

    content = (net.root / "file").read_bytes()
    assert content.startswith(b"lepton refounding 1\n")
    assert content.endswith(read_record(net.root / "file").retirements[0].signature + bytes(4))
    assert "does not reset the time" in step(net, "bob", "--reset-time")


def test_confirmed_date_must_match_the_clock(net):
    assert "not 2001-02-03: correct the clock" in error_of(net, "ada", "recover", "--date", "2001-02-03")
    assert read_confirmed_ms(net.folder("ada")) == 0
    before_ms = now_ms()

    assert error_of(net, "ada", "recover", "--date", datetime.now(UTC).date()) is None

    assert before_ms <= read_confirmed_ms(net.folder("ada")) <= now_ms()
