"""An agreement's statement says what happened, and an exporter cannot change it or omit what the ledger counts."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from node.app.admin.audit import gather
from node.app.admin.audit_report import Report
from node.app.documents.auditfile import readable_audit
from node.app.documents.prooffile import ProofFileError
from node.app.documents.statement import prove_statement, statement_text, verified_contents, verify_statement
from node.app.documents.statement.contents import read_contents
from node.app.documents.statement.signatures import verify_acts
from node.app.folder.settings import Folder
from node.base.crypto import digest
from node.cli.ledger.audit import show_audit
from node.cli.ledger.statement import show_statement
from node.ledger.audit import Subject, verify_audit
from node.ledger.audit.excerpt import prove_query
from node.ledger.contracts import access, agreements, studies, tasks
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.resources.types import Amount
from node.ledger.contracts.sharing import Authorize, Register
from node.ledger.contracts.training import Approve, ApproveSigned, JobTerms, Used
from node.ledger.errors import Untrusted
from node.testing.signing import verify_hash
from tests.tools.founding import GENESIS_TIME_MS, Founding
from tests.tools.study_bench import KEY, SIGNATURE
from tests.unit.ledger.test_audit import FIRST, PARTIES, ROWS, Chain, reading

OPERATIONS = (Operation.DOWNLOAD, Operation.TRAIN, Operation.COMPUTE)
SCOPE = agreements.Scope((agreements.DataVersions("ada/rows", (2,)),), document=FIRST)
TERMS = agreements.Terms("Scoring", PARTIES, ("ada/rows",), ("risk",), tuple(sorted(OPERATIONS)), 1 << 40, "", SCOPE)


class Dealings(Chain):
    """bob uses ada's rows under an agreement, and with cid under an authorization. Then the agreement ends."""

    def __init__(self) -> None:
        super().__init__("ada", "bob", "cid")
        self.call("ada", "sharing", "register", Register("rows", FIRST))
        self.call("ada", "sharing", "register", Register("rows", digest("second")))
        self.id = self.call("ada", "agreements", "draft", TERMS).id
        self.call("bob", "agreements", "sign", agreements.Sign(self.id))
        ask = access.AskSeveral("ada/rows", "risk", OPERATIONS[0], self.id, "", OPERATIONS[1:])
        self.grant = self.granted(ask, access.GrantTerms(OPERATIONS, (2,), agreement=self.id))
        brief = access.GrantTerms((Operation.TRAIN,), ends_ms=GENESIS_TIME_MS + 12_000)
        self.outside = self.granted(access.Ask("ada/rows", "risk", Operation.TRAIN, self.id, ""), brief)
        self.fetch = self.call("bob", "access", "fetch", access.Fetch(self.grant, 2)).id
        used = Used("ada/rows", 2, self.grant)
        self.job("joint", PARTIES, {"bob": (used,), "ada": (Used("ada/rows", 2, None),)})
        self.unrelated = self.job("ada alone", ("ada",), {"ada": (Used("ada/rows", 1, None),)})
        self.authorization = self.call("ada", "sharing", "authorize", Authorize("ada/rows", "bob")).id
        self.job("with cid", ("bob", "cid"), {"bob": (Used("ada/rows", 1, self.authorization),), "cid": ()})
        plan = studies.StudyTerms("rates", "risk", ("bob",), ("bob",), ("count",), 5, GENESIS_TIME_MS + 10**8, b"{}")
        study = self.call("bob", "studies", "propose", plan).id
        self.call("bob", "studies", "approve", studies.Approve(study, FIRST, 10, (used,)))
        sources = (tasks.Source("ada/rows", self.grant),)
        task = tasks.Propose("means", FIRST, FIRST, 1, sources, "risk", Amount(1, 1, 0), 10**6, 10**6)
        self.call("bob", "tasks", "propose", task)
        self.call("ada", "agreements", "withdraw", agreements.Withdraw(self.id, "Over."))
        self.call("bob", "access", "report-deletion", access.ReportDeletion(self.grant))
        self.call("ada", "access", "close", access.Availability("ada/rows", 2))
        assert all(executed.receipts[0].accepted for executed in self.chain.executed), self.outcomes

    def granted(self, ask, terms):
        id_ = self.call("bob", "access", "request-several" if len(ask.operations) > 1 else "request", ask).id
        self.call("ada", "access", "grant-terms", access.GrantOnTerms(id_, terms))
        return id_

    def job(self, name, orgs, approvals):
        id_ = self.call(orgs[0], "training", "propose", JobTerms(name, "risk", orgs, 2, 1, b"{}")).id
        for org, used in approvals.items():
            self.call(org, "training", "approve", Approve(id_, FIRST, 10, used))
        return id_

    def verified(self, statement):
        return verified_contents(self.founding.genesis, statement, verify_hash)


@pytest.fixture(scope="module")
def story():
    return Dealings()


@pytest.fixture(scope="module")
def reader(story, tmp_path_factory):
    yield from reading(story, tmp_path_factory)


@pytest.fixture(scope="module")
def statement(story, reader):
    return prove_statement(reader, story.id)


def test_statement_has_terms_signatures_versions_grants_and_uses(story, statement, capsys):
    contents = story.verified(statement)

    assert (contents["status"], contents["terms"]["document"]) == ("withdrawn", FIRST.hex())
    assert [(each["org"], each["act"]) for each in contents["signatures"] if each["transaction"]] == [
        ("ada", "signed"),
        ("bob", "signed"),
        ("ada", "withdrew"),
        ("bob", "deleted"),
    ]
    assert [version["is_covered"] for version in contents["versions"]] == [False, True]
    assert [(each["agreement"], each["status"], len(each["fetches"])) for each in contents["grants"]] == [
        ("", "in-force", 0),
        (story.id.hex(), "agreement-withdrawn", 1),
        ("", "expired", 0),
    ]
    assert [(use["name"], use["inputs"][-1]["is_under_agreement"], use["outsiders"]) for use in contents["uses"]] == [
        ("joint", True, []),
        ("with cid", False, ["cid"]),
        ("rates", True, []),
        ("means", True, []),
    ]
    show_statement(contents)
    assert "NOT named in the agreement: cid" in capsys.readouterr().out


def test_statement_has_queries_and_evaluations(tmp_path_factory):
    chain = Chain("ada", "bob", "cid")
    chain.call("ada", "sharing", "register", Register("rows", FIRST))
    id_ = chain.call("ada", "agreements", "draft", replace(TERMS, scope=agreements.Scope(others=("cid",)))).id
    chain.call("bob", "agreements", "sign", agreements.Sign(id_))
    grant = chain.call("bob", "access", "request", access.Ask("ada/rows", "risk", Operation.TRAIN, id_, "")).id
    chain.call("ada", "access", "grant", access.Grant(grant))
    used = (Used("ada/rows", 1, grant),)
    plan = studies.StudyTerms("rates", "risk", ("bob",), ("cid",), ("count",), 5, GENESIS_TIME_MS + 10**8, b"{}")
    study = chain.call("cid", "studies", "propose", plan).id
    chain.call("bob", "studies", "approve", studies.Approve(study, FIRST, 10, used))
    query = chain.call("cid", "studies", "ask", studies.Ask(study, "count", 1, b"{}")).id
    recipe = json.dumps({"start": {"sha256": FIRST.hex()}, "evaluation": {}}).encode()
    evaluation = chain.call("cid", "training", "propose", JobTerms("scores", "risk", ("bob",), 1, 1, recipe)).id
    chain.call("bob", "training", "approve-signed", ApproveSigned(Approve(query, FIRST, 10, used), KEY, SIGNATURE))
    chain.call("bob", "training", "approve", Approve(evaluation, FIRST, 10, used))
    assert all(executed.receipts[0].accepted for executed in chain.chain.executed), chain.outcomes

    for reader in reading(chain, tmp_path_factory):
        contents = verified_contents(chain.founding.genesis, prove_statement(reader, id_), verify_hash)

    assert [(use["kind"], use["members"], use["inputs"][0]["grant"]) for use in contents["uses"]] == [
        (kind, ["bob", "cid"], grant.hex()) for kind in ("study", "query", "evaluation")
    ]
    show_statement(contents)


def test_changing_any_readable_field_fails_verification(story, statement):
    document = json.loads(statement_text(statement, story.verified(statement)))
    assert verify_statement(Path("s"), document, story.founding.genesis, verify_hash) == story.verified(statement)

    for field in (*document, "added"):
        with pytest.raises(ProofFileError):
            verify_statement(Path("s"), {**document, field: "changed"}, story.founding.genesis, verify_hash)


def test_denying_any_ledger_record_fails_verification(story, statement):
    entries = statement.excerpt.entries
    for denied in (entry for entry in entries if entry.value is not None):
        changed = tuple(replace(entry, value=None) if entry is denied else entry for entry in entries)

        with pytest.raises(Untrusted, match="does not match the state"):
            story.verified(replace(statement, excerpt=replace(statement.excerpt, entries=changed)))


def test_statement_of_another_network_is_rejected(statement):
    with pytest.raises(Untrusted):
        verified_contents(Founding(("ada", "bob")).genesis, statement, verify_hash)


@pytest.mark.parametrize(
    ("field", "omitted", "error"),
    [
        ("fetches", "fetch", "a fetch"),
        ("grants", "outside", "a grant"),
        ("grants", "authorization", "the authorization"),
    ],
)
def test_omitting_a_counted_record_fails_verification(story, statement, field, omitted, error):
    ids = tuple(id_ for id_ in getattr(statement.index, field) if id_ != getattr(story, omitted))

    with pytest.raises(Untrusted, match=f"omits {error}"):
        story.verified(replace(statement, index=replace(statement.index, **{field: ids})))


def test_unrelated_job_is_rejected(story, reader, statement):
    index = replace(statement.index, jobs=(story.unrelated,))

    with pytest.raises(Untrusted, match="does not concern the agreement"):
        read_contents(reader, story.id, index, {}, 0)


def test_omitted_jobs_and_signatures_verify_and_are_named_as_not_proven(story, reader, statement):
    index = replace(statement.index, jobs=())
    time_ms = statement.excerpt.path.target.header.time_ms
    excerpt = prove_query(reader, reader, lambda ledger: read_contents(ledger, story.id, index, {}, time_ms))

    unsigned, unlisted, *_ = story.verified(replace(statement, index=index, excerpt=excerpt, acts=()))["not_proven"]

    assert unsigned.startswith("that the parties themselves signed")
    assert unlisted.startswith("that every job")


def test_quorum_cannot_replace_the_terms_or_a_signature(story, statement):
    forged = statement.acts[1].entry.transaction.signature

    def verify(key, message, signature):
        return signature != forged and verify_hash(key, message, signature)

    with pytest.raises(Untrusted, match="differs from the draft"):
        verify_acts(story.founding.genesis, statement.acts, story.id, replace(TERMS, purposes=("ads",)), verify_hash)
    with pytest.raises(Untrusted, match="bob did not sign"):
        verified_contents(story.founding.genesis, statement, verify)


@pytest.mark.parametrize("subject", [ROWS, Subject("", "bob")])
def test_audits_show_the_terms_and_deletion_of_a_grant(story, reader, subject, capsys):
    (audit,) = gather(reader, subject)
    verify_audit(story.founding.genesis, audit, verify_hash)

    report = readable_audit(audit)

    bound, outside, *_ = report["access"]
    assert (bound["operation"], bound["outcome"]) == ("download, train, compute", "granted by ada")
    assert bound["at_head"] == "agreement withdrawn by ada"
    assert (outside["agreement"], outside["ended"], outside["at_head"]) == ("", None, "expired")
    assert [row["scope"]["versions"] for row in report["transactions"] if "scope" in row] == [{"ada/rows": [2]}]
    assert all(claim["whole"] for claim in report["whole"])
    show_audit(report)
    assert "to bob: version 2; deleted, as the recipient stated" in capsys.readouterr().out


def test_trail_labels_jobs_and_fetches_that_only_the_ledger_has(reader, tmp_path):
    records = list(Report(Folder(tmp_path), "ada", reader).records())

    uses = [(record.event, record.is_ledger_only) for record in records if "basis" in record.fields]
    assert uses == [("fetch-requested", True), ("used-for-training", True), ("used-for-training", True)]
    assert [record.fields["versions"] for record in records if "versions" in record.fields] == [[2], None]
    assert records[-1].event == "deletion-stated-by-the-recipient"


def test_protocol_5_has_statements_and_its_audits_ignore_later_calls(tmp_path_factory):
    chain = Chain("ada", "bob", protocol=5)
    chain.call("ada", "sharing", "register", Register("rows", FIRST))
    chain.call("ada", "agreements", "draft", TERMS)
    chain.call("ada", "access", "close", access.Availability("ada/rows", 1))
    id_ = chain.call("ada", "agreements", "draft", replace(TERMS, scope=None)).id

    for reader in reading(chain, tmp_path_factory):
        report = readable_audit(next(gather(reader, ROWS)))
        contents = verified_contents(chain.founding.genesis, prove_statement(reader, id_), verify_hash)

    assert [row["accepted"] for row in report["transactions"]] == [True, True]
    assert (contents["unsigned_by"], contents["terms"]["beneficiaries"]) == (["bob"], None)
