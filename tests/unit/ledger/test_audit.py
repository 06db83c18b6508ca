"""Audits out of a database on disk: they say what happened, hold with the genesis alone, and hide nothing counted."""

import asyncio
import dataclasses
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from node.app.admin.audit import gather
from node.app.documents.auditfile import audit_in, audit_text, check_readable, readable_audit
from node.app.documents.prooffile import ProofFileError, read_proof_json
from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.ml.accounting import cost_of, epsilon_of
from node.base.types import Digest, Height, OrgId, Transaction
from node.cli.ledger.proof import merge_audit_parts, show_verified
from node.cli.main import lepton
from node.edge.storage import SqliteReader
from node.edge.storage.sqlite import SqliteStore
from node.ledger.audit import Audit, ProvenEntry, Subject, claims, joined, rows, verify_audit
from node.ledger.contracts import studies, training
from node.ledger.contracts.access import Ask, Fetch, Grant, Refuse, Revoke
from node.ledger.contracts.agreements import Operation, Sign, Terms, Withdraw
from node.ledger.contracts.membership import Leave
from node.ledger.contracts.privacy import SetBudget, SetPersonBudget
from node.ledger.contracts.rules import Deploy, Line, Otherwise, Outcome, RuleSet, Upgrade
from node.ledger.contracts.sharing import Authorize, Register, Unauthorize
from node.ledger.contracts.training import Approve, ApproveSigned, JobTerms, Used
from node.ledger.errors import Untrusted
from node.ledger.genesis import genesis_writes
from node.ledger.protocol import LATEST
from node.testing.signing import verify_hash
from tests.tools.founding import GENESIS_TIME_MS, Founding, MemoryChain
from tests.tools.study_bench import KEY, SIGNATURE

pytestmark = pytest.mark.tier("ci")

ROWS, OTHER = Subject("ada/rows", ""), "bob/notes"
FIRST = Digest(digest("first"))
PARTIES = (OrgId("ada"), OrgId("bob"))


class Chain:
    """A chain that is told call by call."""

    def __init__(self, *orgs: str, protocol: int = LATEST) -> None:
        self.founding = Founding(orgs, protocol=protocol)
        self.chain = MemoryChain(self.founding)
        self.outcomes: list[str] = []

    def call(self, org: str, contract: str, method: str, payload: Any) -> Transaction:
        """One transaction in a block of its own, signed by the members in force."""
        made = self.founding.transaction(org, self.chain.height, contract, method, payload)
        members = self.chain.position().members.orgs
        executed = self.chain.extend(made)
        header = executed.block.header
        certificate = self.founding.certificate(executed.block.digest, header.height, orgs=members)
        self.chain.certified[-1] = dataclasses.replace(self.chain.certified[-1], certificate=certificate)
        self.outcomes.append(f"{method} {executed.receipts[0].code}")
        return made

    async def write(self, path: Path) -> None:
        store = await SqliteStore.open(path, self.founding.chain, genesis_writes(self.founding.genesis))
        async with store:
            for certified, executed in zip(self.chain.certified, self.chain.executed, strict=True):
                await store.commit(certified, executed.receipts, executed.writes, durable=False)


class Story(Chain):
    """Five members; ada's rows are authorised, agreed on, asked for, granted, fetched, refused and revoked."""

    def __init__(self) -> None:
        super().__init__("ada", "bob", "cid", "dot", "eve")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        self.call("bob", "sharing", "register", Register("notes", FIRST))
        self.cid_may = self.call("ada", "sharing", "authorize", Authorize("ada/rows", OrgId("cid")))
        self.call("eve", "membership", "leave", Leave())
        operations = (Operation.TRAIN, Operation.DOWNLOAD)
        terms = Terms("Hearts", PARTIES, ("ada/rows", OTHER), ("research",), operations, 1 << 40, "")
        self.agreement = self.call("ada", "agreements", "draft", terms)
        self.call("bob", "agreements", "sign", Sign(self.agreement.id))
        self.ask = Ask("ada/rows", "research", Operation.DOWNLOAD, self.agreement.id, "for our paper")
        self.asked = self.call("bob", "access", "request", self.ask)
        self.call("ada", "access", "request", dataclasses.replace(self.ask, data=OTHER))
        self.call("cid", "access", "grant", Grant(self.asked.id))
        self.call("ada", "access", "grant", Grant(self.asked.id))
        self.fetched = self.call("bob", "access", "fetch", Fetch(self.asked.id, 1))
        refused = self.call("dot", "access", "request", Ask("ada/rows", "curiosity", Operation.COMPUTE, None, ""))
        self.call("ada", "access", "refuse", Refuse(refused.id, "not for this"))
        self.train()
        self.call("ada", "access", "revoke", Revoke(self.asked.id, "the study ended"))
        self.call("bob", "access", "fetch", Fetch(self.asked.id, 1))
        self.call("ada", "sharing", "unauthorize", Unauthorize("ada/rows", OrgId("cid")))

    def train(self) -> None:
        """bob brings ada's rows into a job; its grant is revoked before the first training round opens."""
        granted = self.call("bob", "access", "request", dataclasses.replace(self.ask, operation=Operation.TRAIN))
        self.call("ada", "access", "grant", Grant(granted.id))
        self.job = self.call("bob", "training", "propose", JobTerms("hearts", "research", PARTIES, 2, 1, b"{}"))
        self.call("bob", "training", "approve", Approve(self.job.id, FIRST, 10, (Used("ada/rows", 1, granted.id),)))
        self.call("ada", "access", "revoke", Revoke(granted.id, "not for training"))
        self.call("ada", "training", "approve", Approve(self.job.id, FIRST, 10, (Used("ada/rows", 1, None),)))


class Beside(Chain):
    """bob trains on two data sets of ada's in one job, the second by a rule, and ends the agreement on the first."""

    def __init__(self) -> None:
        super().__init__("ada", "bob")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        self.call("ada", "sharing", "register", Register("scans", FIRST))
        to_all = RuleSet("open", ("scans",), (), (Line("true", Outcome.ALLOW, ""),), Otherwise(Outcome.REFUSE, ""))
        self.call("ada", "rules", "deploy", Deploy(to_all))
        terms = Terms("Hearts", PARTIES, ("ada/rows",), ("research",), (Operation.TRAIN,), 1 << 40, "")
        agreed = self.call("ada", "agreements", "draft", terms)
        self.call("bob", "agreements", "sign", Sign(agreed.id))
        ask = Ask("ada/rows", "research", Operation.TRAIN, agreed.id, "")
        rows_asked = self.call("bob", "access", "request", ask)
        self.call("ada", "access", "grant", Grant(rows_asked.id))
        scans = self.call("bob", "access", "request", dataclasses.replace(ask, data="ada/scans", agreement=None))
        job = self.call("bob", "training", "propose", JobTerms("hearts", "research", PARTIES, 2, 1, b"{}"))
        used = (Used("ada/rows", 1, rows_asked.id), Used("ada/scans", 1, scans.id))
        self.call("bob", "training", "approve", Approve(job.id, FIRST, 10, used))
        self.call("bob", "agreements", "withdraw", Withdraw(agreed.id, "eve/rows"))


class Ruled(Chain):
    """bob's two requests for ada's rows are decided by a line of ada's rules, and by their default."""

    def __init__(self) -> None:
        super().__init__("ada", "bob")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        training = Line('operation == "train"', Outcome.ALLOW, "")
        self.call(
            "ada", "rules", "deploy", Deploy(RuleSet("r", ("rows",), (), (training,), Otherwise(Outcome.REFUSE, "")))
        )
        for operation in (Operation.TRAIN, Operation.DOWNLOAD):
            self.call("bob", "access", "request", Ask("ada/rows", "research", operation, None, ""))


class Elsewhere(Chain):
    """bob approved a job with ada's rows, and may not use them any more when cid, with rows of its own, is the last."""

    def __init__(self) -> None:
        super().__init__("ada", "bob", "cid")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        self.call("cid", "sharing", "register", Register("own", FIRST))
        given = self.call("ada", "sharing", "authorize", Authorize("ada/rows", OrgId("bob")))
        terms = JobTerms("hearts", "research", (OrgId("bob"), OrgId("cid")), 2, 1, b"{}")
        job = self.call("bob", "training", "propose", terms)
        self.call("bob", "training", "approve", Approve(job.id, FIRST, 10, (Used("ada/rows", 1, given.id),)))
        self.call("ada", "sharing", "unauthorize", Unauthorize("ada/rows", OrgId("bob")))
        self.call("cid", "training", "approve", Approve(job.id, FIRST, 10, (Used("cid/own", 1, None),)))


class Expired(Chain):
    """bob's grant and its refused request stood on an agreement whose term is over."""

    def __init__(self) -> None:
        super().__init__("ada", "bob")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        expires_ms = GENESIS_TIME_MS + 8_000
        terms = Terms("Hearts", PARTIES, ("ada/rows",), ("research",), (Operation.TRAIN,), expires_ms, "")
        agreed = self.call("ada", "agreements", "draft", terms)
        self.call("bob", "agreements", "sign", Sign(agreed.id))
        ask = Ask("ada/rows", "research", Operation.TRAIN, agreed.id, "")
        granted = self.call("bob", "access", "request", ask)
        self.call("ada", "access", "grant", Grant(granted.id))
        refused = self.call("bob", "access", "request", dataclasses.replace(ask, words="again"))
        self.call("ada", "access", "refuse", Refuse(refused.id, "once is enough"))
        self.call("bob", "access", "fetch", Fetch(granted.id, 1))


class Flood(Chain):
    """bob asks for ada's rows with sixty kilobytes of words that no terminal shows, sixteen times a block."""

    def __init__(self) -> None:
        super().__init__("ada", "bob")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        ask = Ask("ada/rows", "research", Operation.TRAIN, None, "\x01" * 60_000)
        for block in range(5):
            nonces = range(16 * block, 16 * block + 16)
            self.chain.extend(*(self.founding.transaction("bob", nonce, "access", "request", ask) for nonce in nonces))


@pytest.fixture(scope="module")
def story() -> Story:
    return Story()


@pytest.fixture(scope="module")
def reader(story: Story, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqliteReader]:
    yield from reading(story, tmp_path_factory)


@pytest.fixture(scope="module")
def beside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Audit]:
    for reader in reading(Beside(), tmp_path_factory):
        yield next(gather(reader, ROWS))


def reading(story: Chain, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SqliteReader]:
    path = tmp_path_factory.mktemp("audit") / "ledger.sqlite"
    asyncio.run(story.write(path))
    opened = SqliteReader(path, frozen=True)
    yield opened
    opened.close()


@pytest.fixture(scope="module")
def audit(reader: SqliteReader) -> Audit:
    return next(gather(reader, ROWS))


def shown_calls(audit: Audit) -> list[str]:
    return [f"{row.org} {row.call} {row.code}" for row in rows(audit)]


def test_all_that_is_about_a_data_set_is_found_refusals_too_and_nothing_else(audit: Audit) -> None:
    assert shown_calls(audit) == [
        "ada sharing.register ok",
        "ada sharing.authorize ok",
        "ada agreements.draft ok",
        "bob agreements.sign ok",
        "bob access.request ok",
        "cid access.grant not-owner",
        "ada access.grant ok",
        "bob access.fetch ok",
        "dot access.request ok",
        "ada access.refuse ok",
        "bob access.request ok",
        "ada access.grant ok",
        "bob training.propose ok",
        "bob training.approve ok",
        "ada access.revoke ok",
        "ada training.approve ok",
        "ada access.revoke ok",
        "bob access.fetch revoked",
        "ada sharing.unauthorize ok",
    ]


def test_the_account_says_who_what_when_why_and_under_which_agreement(story: Story, audit: Audit) -> None:
    shown = readable_audit(audit)
    by_who = {use["recipient"]: use for use in shown["access"] if use["operation"] != "train"}
    bob = by_who["bob"]
    assert (bob["purpose"], bob["operation"], bob["words"]) == ("research", "download", "for our paper")
    assert bob["agreement"] == story.agreement.id.hex()
    assert (bob["outcome"], bob["at_head"]) == ("granted by ada", "revoked")
    assert [fetch["transaction"] for fetch in bob["fetched"]] == [story.fetched.id.hex()]
    assert bob["decided"]["height"] < bob["fetched"][0]["height"] < bob["ended"]["height"]
    assert (by_who["dot"]["outcome"], by_who["dot"]["at_head"]) == ("refused by ada", "refused")
    assert (by_who["cid"]["basis"], by_who["cid"]["at_head"]) == (story.cid_may.id.hex(), "withdrawn")
    refusals = [row for row in shown["transactions"] if not row["accepted"]]
    assert [(row["org"], row["code"], row["data"]) for row in refusals] == [
        ("cid", "not-owner", ["ada/rows"]),
        ("bob", "revoked", ["ada/rows"]),
    ]


def test_the_account_says_in_which_job_data_were_used_and_who_was_left_out(story: Story, audit: Audit) -> None:
    shown = readable_audit(audit)
    train = [
        (use["recipient"], use["at_head"], use["trained"]) for use in shown["access"] if use["operation"] == "train"
    ]
    assert [(who, now, [job["job"] for job in jobs]) for who, now, jobs in train] == [
        ("bob", "revoked", [story.job.id.hex()]),
        ("ada", "", [story.job.id.hex()]),
    ]
    (proposed,) = [row for row in shown["transactions"] if row["call"] == "training.propose"]
    assert (proposed["job"], proposed["purpose"]) == (story.job.id.hex(), "research")
    (last,) = [row for row in shown["transactions"] if "left-out" in row["events"]]
    assert last["words"].startswith("left out: bob: ")


def test_it_holds_with_the_genesis_alone_over_a_change_of_members(story: Story, audit: Audit) -> None:
    assert len(audit.steps) == 1
    head = verify_audit(story.founding.genesis, audit, verify_hash)
    assert head.header.height == story.chain.height
    with pytest.raises(Untrusted):
        verify_audit(Founding(("ada", "bob"), name="other").genesis, audit, verify_hash)


def test_what_the_ledger_counts_is_shown_to_be_whole(
    story: Story, audit: Audit, capsys: pytest.CaptureFixture[str]
) -> None:
    assert [(claim.what, claim.counted, claim.shown) for claim in claims(audit, rows(audit))] == [
        ("versions", 1, 1),
        ("grants", 2, 2),
        ("fetches", 1, 1),
    ]
    hidden = dataclasses.replace(
        audit, blocks=tuple(block for block in audit.blocks if block.entries[0].transaction.id != story.fetched.id)
    )
    verify_audit(story.founding.genesis, hidden, verify_hash)
    assert [claim.is_whole for claim in claims(hidden, rows(hidden))] == [True, True, False]
    show_verified(audit, as_json=False)
    assert "NOT complete" not in capsys.readouterr().out
    show_verified(hidden, as_json=False)
    told = capsys.readouterr().out
    assert "fetches: 1 on the ledger, only 0 shown; the audit is NOT complete" in told
    assert "It is NOT complete: its entries are authentic, but it omits fetches recorded on the ledger." in told


def test_standings_that_were_left_out_hide_no_fetch_and_no_revocation(
    story: Story, reader: SqliteReader, audit: Audit, capsys: pytest.CaptureFixture[str]
) -> None:
    for whole in (
        audit,
        next(gather(reader, Subject("", "bob"))),
        next(gather(reader, ROWS, from_ms=GENESIS_TIME_MS + 9_000)),
    ):
        kept = tuple(standing for standing in whole.statuses if not standing.key.startswith(b"access/"))
        hidden = dataclasses.replace(whole, statuses=kept)
        verify_audit(story.founding.genesis, hidden, verify_hash)
        show_verified(whole, as_json=False)
        assert "NOT complete" not in capsys.readouterr().out
        show_verified(hidden, as_json=False)
        assert "It is NOT complete" in capsys.readouterr().out


def test_a_grant_says_that_its_agreement_has_expired(tmp_path_factory: pytest.TempPathFactory) -> None:
    story = Expired()
    assert story.outcomes[-1] == "fetch agreement-expired"
    for reader in reading(story, tmp_path_factory):
        shown = readable_audit(next(gather(reader, ROWS)))
        assert [use["at_head"] for use in shown["access"]] == ["agreement expired", "refused"]


def test_what_the_owners_rules_decided_is_said_of_them_and_not_of_who_asked(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    for reader in reading(Ruled(), tmp_path_factory):
        shown = readable_audit(next(gather(reader, ROWS)))
        assert [use["outcome"] for use in shown["access"]] == [
            "granted by line 1 of ada's rules",
            "refused by the default of ada's rules",
        ]


def test_a_grant_of_another_data_set_that_explains_a_row_is_not_counted(beside: Audit) -> None:
    assert ["ada/scans"] in [list(row.data) for row in rows(beside) if "granted" in row.events]
    assert [(claim.what, claim.counted, claim.shown) for claim in claims(beside, rows(beside))] == [
        ("versions", 1, 1),
        ("grants", 1, 1),
        ("fetches", 0, 0),
    ]


def test_a_grant_of_another_data_set_is_not_shown_as_access_to_this_one(
    beside: Audit, capsys: pytest.CaptureFixture[str]
) -> None:
    show_verified(beside, as_json=False)
    access, _, _ = capsys.readouterr().out.partition("Transactions: ")
    assert access.count("granted by") == 1


def test_who_was_left_out_is_told_also_where_the_last_approval_named_other_data(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    for reader in reading(Elsewhere(), tmp_path_factory):
        audit = next(gather(reader, ROWS))

    (last,) = [row for row in rows(audit) if "left-out" in row.events]
    assert (last.org, last.data) == ("cid", ("cid/own",))


def test_words_that_look_like_another_data_set_hide_nothing(beside: Audit) -> None:
    (last,) = [row for row in rows(beside) if row.call == "agreements.withdraw"]
    assert (last.accepted, last.words) == (True, "eve/rows")


def test_a_hidden_revocation_shows_in_how_the_request_stands(story: Story, audit: Audit) -> None:
    calls = [row.call for row in rows(audit)]
    at = len(calls) - 1 - calls[::-1].index("access.revoke")
    hidden = dataclasses.replace(audit, blocks=(*audit.blocks[:at], *audit.blocks[at + 1 :]))
    verify_audit(story.founding.genesis, hidden, verify_hash)
    (bob,) = [use for use in readable_audit(hidden)["access"] if use["operation"] == "download"]
    assert (bob["ended"], bob["at_head"]) == (None, "revoked")


def test_of_an_organisation_all_that_it_did_and_all_about_its_data(story: Story, reader: SqliteReader) -> None:
    found = next(gather(reader, Subject("", "bob")))
    verify_audit(story.founding.genesis, found, verify_hash)
    assert shown_calls(found) == [
        "bob sharing.register ok",
        "ada agreements.draft ok",
        "bob agreements.sign ok",
        "bob access.request ok",
        "ada access.request ok",
        "cid access.grant not-owner",
        "ada access.grant ok",
        "bob access.fetch ok",
        "bob access.request ok",
        "ada access.grant ok",
        "bob training.propose ok",
        "bob training.approve ok",
        "ada access.revoke ok",
        "ada training.approve ok",
        "ada access.revoke ok",
        "bob access.fetch revoked",
    ]
    assert claims(found, rows(found)) == []


def test_what_explains_an_attempt_is_there_though_it_is_about_others(story: Story, reader: SqliteReader) -> None:
    found = next(gather(reader, Subject("", "cid")))
    verify_audit(story.founding.genesis, found, verify_hash)
    assert shown_calls(found) == [
        "ada sharing.authorize ok",
        "bob access.request ok",
        "cid access.grant not-owner",
        "ada sharing.unauthorize ok",
    ]


def test_a_window_of_times_still_finds_by_ids_from_before_it(story: Story, reader: SqliteReader) -> None:
    height = next(row.height for row in rows(next(gather(reader, ROWS))) if row.call == "access.fetch")
    window = next(
        gather(reader, ROWS, from_ms=GENESIS_TIME_MS + 1_000 * height, until_ms=GENESIS_TIME_MS + 1_000 * (height + 1))
    )
    verify_audit(story.founding.genesis, window, verify_hash)
    assert shown_calls(window) == ["bob access.fetch ok"]
    assert claims(window, rows(window)) == []
    with pytest.raises(Untrusted, match="outside the audit's time range"):
        verify_audit(story.founding.genesis, dataclasses.replace(window, from_ms=window.from_ms + 1), verify_hash)


def test_what_is_more_than_one_audit_holds_comes_in_parts_of_which_none_passes_for_the_whole(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    story, path = Flood(), tmp_path / "audit.json"
    for reader in reading(story, tmp_path_factory):
        parts = list(gather(reader, ROWS))

    assert len(parts) > 1
    for part in parts:
        path.write_text(audit_text(part))
        assert audit_in(path, read_proof_json(path)) == part
        verify_audit(story.founding.genesis, part, verify_hash)
        assert any("Only the times" in sentence for sentence in readable_audit(part)["not_proven"])
    assert [part.from_ms for part in parts] == [0, *(part.until_ms for part in parts[:-1])]
    assert parts[-1].until_ms is None
    made = [transaction.id for certified in story.chain.certified for transaction in certified.block.transactions]
    assert [row.transaction for part in parts for row in rows(part)] == made

    whole = joined(parts)
    assert merge_audit_parts(parts[::-1]) == whole
    assert [(claim.what, claim.is_whole) for claim in claims(whole, rows(whole))] == [
        ("versions", True),
        ("grants", True),
        ("fetches", True),
    ]
    for wrong in (
        parts[::-1],
        [parts[0], parts[0]],
        [parts[0], dataclasses.replace(parts[1], subject=Subject("", "bob"))],
    ):
        with pytest.raises(Untrusted, match="not consecutive parts of one audit"):
            joined(wrong)


def test_an_audit_in_parts_is_several_files_and_one_json_document(tmp_path: Path) -> None:
    asyncio.run(Flood().write(tmp_path / "ledger.sqlite"))
    words = ["--dir", str(tmp_path), "audit", "--data", "ada/rows", "--out", str(tmp_path / "audit.json"), "--json"]

    shown = json.loads(CliRunner().invoke(lepton, words).stdout)

    assert len(shown["transactions"]) == 81
    assert (tmp_path / "audit-2.json").exists()


def test_an_authorisation_that_was_left_out_shows(story: Story, audit: Audit) -> None:
    blocks = tuple(
        block for block in audit.blocks if not block.entries[0].transaction.body.method.endswith("authorize")
    )
    hidden = dataclasses.replace(audit, blocks=blocks)

    verify_audit(story.founding.genesis, hidden, verify_hash)
    assert [claim.what for claim in claims(hidden, rows(hidden)) if not claim.is_whole] == ["authorisations"]

    key = b"sharing/grant/ada/rows/cid"
    kept = tuple(standing for standing in audit.statuses if standing.key != key)
    with pytest.raises(Untrusted, match="lacks the authorisation status"):
        verify_audit(story.founding.genesis, dataclasses.replace(hidden, statuses=kept), verify_hash)


def test_refused_requests_bring_no_agreements_of_others_into_an_audit(tmp_path_factory: pytest.TempPathFactory) -> None:
    # Five hundred of them that named long agreements made the audit larger than a file may be: none came out at all.
    story = Beside()
    terms = Terms("Long", PARTIES, ("bob/own",), ("research",), (Operation.TRAIN,), 1 << 40, "x" * 8_000)
    drafted = story.call("bob", "agreements", "draft", terms)
    story.call("bob", "access", "request", Ask("ada/rows", "research", Operation.TRAIN, drafted.id, ""))
    assert story.outcomes[-1] == "request agreement-not-signed"

    for reader in reading(story, tmp_path_factory):
        audit = next(gather(reader, ROWS))

    assert drafted.id in [row.transaction for row in rows(audit)]
    assert f"agreements/agreement/{drafted.id.hex()}".encode() not in [standing.key for standing in audit.statuses]
    assert all(claim.is_whole for claim in claims(audit, rows(audit)))


def test_a_thousand_requests_before_it_do_not_hide_how_a_request_stands(story: Story, audit: Audit) -> None:
    first = next(row for row in rows(audit) if row.call == "access.request")
    crowd = [dataclasses.replace(first, basis=digest("crowd", bytes((n // 256, n % 256)))) for n in range(1_000)]
    found = [*crowd, *rows(audit)]
    proof = audit.statuses[0].proof
    theirs = tuple(ProvenEntry(f"access/request/{row.basis.hex()}".encode(), None, proof) for row in crowd)
    whole = dataclasses.replace(audit, statuses=(*theirs, *audit.statuses))
    assert all(claim.is_whole for claim in claims(whole, found))

    key = f"access/request/{story.asked.id.hex()}".encode()
    kept = tuple(standing for standing in whole.statuses if standing.key != key)

    assert not all(claim.is_whole for claim in claims(dataclasses.replace(whole, statuses=kept), found))


def mutations(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """(where, a value that differs in one leaf)."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        for field in dataclasses.fields(value):
            for where, changed in mutations(getattr(value, field.name), f"{path}.{field.name}"):
                yield where, dataclasses.replace(value, **{field.name: changed})
    elif isinstance(value, tuple):
        for index, item in enumerate(value):
            for where, changed in mutations(item, f"{path}[]"):
                yield where, (*value[:index], changed, *value[index + 1 :])
    elif isinstance(value, bool):
        yield path, not value
    elif isinstance(value, int):
        yield path, value + 1
    elif isinstance(value, bytes):
        yield path, bytes([value[0] ^ 1]) + value[1:] if value else b"\0"
    elif isinstance(value, str):
        yield path, value + "x"
    elif value is None:
        yield path, b"\0"


UNBOUND = {".from_ms", ".until_ms", ".base"}
"""The exporter's word: what a reader is told of it is that the audit may lack what lies outside."""


def test_every_changed_field_is_refused(story: Story, audit: Audit) -> None:
    few = dataclasses.replace(audit, blocks=audit.blocks[:5], statuses=audit.statuses[:6])
    verify_audit(story.founding.genesis, few, verify_hash)
    tried = 0
    for where, changed in mutations(few):
        if where in UNBOUND:
            continue
        tried += 1
        with pytest.raises((Untrusted, ValueError)):
            verify_audit(story.founding.genesis, decode(Audit, encode(changed)), verify_hash)
    assert tried > 200


def test_an_entry_twice_and_an_entry_of_something_else_are_refused(
    story: Story, reader: SqliteReader, audit: Audit
) -> None:
    twice = dataclasses.replace(audit.blocks[0], entries=audit.blocks[0].entries * 2)
    with pytest.raises(Untrusted, match="twice"):
        verify_audit(story.founding.genesis, dataclasses.replace(audit, blocks=(twice, *audit.blocks[1:])), verify_hash)
    other = next(gather(reader, Subject("", "bob")))
    with pytest.raises(Untrusted, match="not about its subject"):
        verify_audit(story.founding.genesis, dataclasses.replace(other, subject=ROWS), verify_hash)


def test_the_file_is_read_again_and_its_readable_part_is_held_against_its_bytes(tmp_path: Path, audit: Audit) -> None:
    path = tmp_path / "audit.json"
    path.write_text(audit_text(audit))
    assert audit_in(path, read_proof_json(path)) == audit
    check_readable(path, read_proof_json(path), audit)
    path.write_text(audit_text(audit).replace("for our paper", "for our purse"))
    with pytest.raises(ProofFileError, match="do not trust this file"):
        check_readable(path, read_proof_json(path), audit_in(path, read_proof_json(path)))
    path.write_text(audit_text(audit)[:-300])
    with pytest.raises(ProofFileError, match="is incomplete"):
        read_proof_json(path)


def test_an_audit_shows_a_job_with_named_terms_and_what_it_spent(tmp_path_factory: pytest.TempPathFactory) -> None:
    chain = Chain("ada", "bob")
    options = training.JobOptions(training.Aggregation(max_update_billionths=10**9), privacy_cost=2 * cost_of(2))
    proposal = training.ProposeJob(JobTerms("hearts", "research", PARTIES, 2, 1, b"{}"), training.named_terms(options))
    job = chain.call("bob", "training", "propose-job", proposal).id
    for org in PARTIES:
        chain.call(org, "sharing", "register", Register("rows", FIRST))
        chain.call(org, "privacy", "set-budget", SetBudget(f"{org}/rows", cost_of(8), "1e-05"))
        chain.call(org, "training", "approve", Approve(job, FIRST, 10, (Used(f"{org}/rows", 1, None),)))
    for method, call in (
        ("commit", training.Commit(job, 0, FIRST, -40, 0)),
        ("prepared", training.Prepared(job, 0, FIRST, FIRST, 8)),
    ):
        for org in PARTIES:
            chain.call(org, "training", method, call)
    chain.call("ada", "training", "commit", training.Commit(job, 1, FIRST, -40, 0))
    chain.call("bob", "training", "stop", training.Stop(job))

    for reader in reading(chain, tmp_path_factory):
        audit = next(gather(reader, ROWS))

    verify_audit(chain.founding.genesis, audit, verify_hash)
    proposed, *_, stopped = rows(audit)
    assert (proposed.call, proposed.job, proposed.purpose) == ("training.propose-job", job, "research")
    charged = epsilon_of(2 * cost_of(2))
    assert (stopped.job, stopped.words) == (job, f"refund to ada/rows: ada spent ε = 2 of ε = {charged} at δ = 1e-05")


@pytest.mark.parametrize(("protocol", "words"), [(2, []), (3, ["privacy budget: ε = 8, δ = 1e-05, per person (id)"])])
def test_a_person_level_budget_is_audited_from_its_protocol_version(
    tmp_path_factory: pytest.TempPathFactory, protocol: int, words: list[str]
) -> None:
    chain = Chain("ada", "bob", protocol=protocol)
    chain.call("ada", "sharing", "register", Register("rows", FIRST))
    chain.call("ada", "privacy", "set-person-budget", SetPersonBudget(SetBudget("ada/rows", cost_of(8), "1e-05"), "id"))

    for reader in reading(chain, tmp_path_factory):
        audit = next(gather(reader, ROWS))

    verify_audit(chain.founding.genesis, audit, verify_hash)
    assert [row.words for row in rows(audit)[1:]] == words


def test_propose_job_names_no_job_before_its_protocol_version(tmp_path_factory: pytest.TempPathFactory) -> None:
    chain = Chain("ada", "bob", protocol=2)
    chain.call("bob", "training", "propose-job", training.ProposeJob(JobTerms("hearts", "research", (), 2, 1, b"{}")))

    for reader in reading(chain, tmp_path_factory):
        (row,) = rows(next(gather(reader, Subject("", "bob"))))

    assert (row.code, row.job, row.purpose) == ("unknown-method", b"", "")


def test_studies_and_their_queries_are_uses_of_a_data_set(tmp_path_factory: pytest.TempPathFactory) -> None:
    story = Chain("ada", "bob")
    story.call("ada", "sharing", "register", Register("rows", FIRST))
    terms = studies.StudyTerms("heart", "research", PARTIES[:1], PARTIES[1:], (), 5, GENESIS_TIME_MS + 10**9, b"{}")
    story.call("bob", "studies", "propose", dataclasses.replace(terms, name="unrelated"))
    study = story.call("bob", "studies", "propose", terms).id
    used = (Used("ada/rows", 1, None),)
    story.call("ada", "studies", "approve", studies.Approve(study, FIRST, 10, used))
    query = story.call("bob", "studies", "ask", studies.Ask(study, "count", 2, b"{}")).id
    story.call("ada", "training", "approve-signed", ApproveSigned(Approve(query, FIRST, 10, used), KEY, SIGNATURE))
    story.call("ada", "studies", "withdraw", studies.Withdraw(study, "no consent"))

    for reader in reading(story, tmp_path_factory):
        audit = next(gather(reader, ROWS))

    verify_audit(story.founding.genesis, audit, verify_hash)
    name = f"study {study.hex()[:12]}"
    assert [(row.call, row.operation, row.words) for row in rows(audit)[1:]] == [
        ("studies.propose", "statistics", f"{name}: heart"),
        ("studies.approve", "statistics", name),
        ("studies.ask", "statistics", f"{name}: count"),
        ("training.approve-signed", "statistics", ""),
        ("studies.withdraw", "statistics", f"{name}: no consent"),
    ]
    (use,) = readable_audit(audit)["access"]
    assert (use["operation"], use["trained"]) == ("statistics", [])
    assert [entry["query"] for entry in use["analysed"]] == ["", query.hex()]


async def test_an_upgrade_of_the_owners_rules_for_other_data_is_refused(tmp_path: Path) -> None:
    chain = Chain("ada", "bob")
    for name in ("rows", "scans"):
        chain.call("ada", "sharing", "register", Register(name, FIRST))
    for_scans = RuleSet("open", ("scans",), (), (), Otherwise(Outcome.ALLOW, ""))
    chain.call("ada", "rules", "deploy", Deploy(for_scans))
    upgrade = chain.call("ada", "rules", "upgrade", Upgrade(for_scans, Height(0)))
    await chain.write(tmp_path / "ledger.sqlite")
    with closing(SqliteReader(tmp_path / "ledger.sqlite", frozen=True)) as reader:
        (of_rows,), (of_scans,) = gather(reader, ROWS), gather(reader, Subject("ada/scans", ""))
    assert of_scans.blocks[-1].entries[0].transaction == upgrade
    padded = dataclasses.replace(of_rows, blocks=(*of_rows.blocks, of_scans.blocks[-1]))

    verify_audit(chain.founding.genesis, of_rows, verify_hash)
    with pytest.raises(Untrusted, match="not about its subject"):
        verify_audit(chain.founding.genesis, padded, verify_hash)
