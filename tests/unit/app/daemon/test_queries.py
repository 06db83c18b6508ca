from collections.abc import Iterator
from dataclasses import replace
from typing import get_args
from unittest.mock import patch

import pytest

from node.api.arguments import parse_moment, parse_until
from node.app.consent.entries import declines
from node.app.consent.entries.ids import MATCHES_MAX
from node.app.daemon.queries import read
from node.app.daemon.queries.grant_status import DECLINE_MS, status_of
from node.app.daemon.queries.membership import FAULTS_SHOWN_MAX, MOTION_KINDS
from node.app.text.timestamps import iso
from node.base.codec import encode
from node.base.ports import Writes
from node.base.types import Digest, Height, OrgId, Signature, Statement, VoteKind, statement_signing_bytes
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.ledger.contracts import contract, membership, rules, schemas
from node.ledger.contracts.access import ACCESS, Ask, Cancel, Grant, GrantOnTerms, GrantTerms, Revoke, store
from node.ledger.contracts.access.permissions import basis_of
from node.ledger.contracts.agreements import AGREEMENTS, Operation, Sign, Terms
from node.ledger.contracts.contract import RECORDS_READ_MAX, view
from node.ledger.contracts.evidence import NAME as EVIDENCE
from node.ledger.contracts.evidence import Report
from node.ledger.contracts.sharing import SHARING, Authorize, Register, Unauthorize
from node.ledger.contracts.training import TRAINING, JobState, JobTerms, Refuse, jobs_in, newest_jobs
from node.ledger.memory import MemoryState
from node.ledger.system import HEAD_KEY, Head
from node.testing.contract_bench import ContractBench
from tests.tools.society import Society

COLUMN = schemas.SchemaColumn("age", "integer", "", None, None, (), "", required=True, nullable=False)


def test_an_unknown_topic_is_refused_and_the_known_ones_are_named():
    with pytest.raises(OperatorRefusal, match=r"it has .*membership, .*sharing") as refused:
        read("weather", MemoryState(), {})

    assert "'weather'" in str(refused.value)


def test_a_moment_beyond_the_calendar_is_shown_as_its_number():
    # A contract of another organisation may name such a date: it must stay readable.
    assert iso(1_767_225_600_000) == "2026-01-01T00:00:00Z"
    assert iso((1 << 53) - 1) == f"{(1 << 53) - 1} ms"


def test_arguments_that_the_topic_does_not_take_are_refused():
    with pytest.raises(OperatorRefusal, match="wrong arguments for the topic 'sharing'"):
        read("sharing", MemoryState(), {"city": "basel"})


def test_agreements_and_requests_are_found_by_the_beginning_of_their_ids():
    bench = ContractBench(ACCESS, ("ada", "bob"))
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    terms = Terms("Study", (OrgId("ada"), OrgId("bob")), ("ada/rows",), ("p",), (Operation.TRAIN,), 1 << 50, "")
    agreement, _ = bench.call("ada", "draft", replace(terms, expires_ms=bench.time_ms + 5_000), contract=AGREEMENTS)
    bench.call("bob", "sign", Sign(agreement), contract=AGREEMENTS)
    request, _ = bench.call("bob", "request", Ask("ada/rows", "p", Operation.TRAIN, agreement, ""))
    bench.call("ada", "grant", Grant(request))
    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), 1 << 45))),), ()))

    (shown,) = read("agreements", bench.state, {"agreement": agreement.hex()[:6]})
    (asked,) = read("access", bench.state, {"request": request.hex()[:6]})

    assert (shown["state"], shown["missing"], shown["operations"]) == ("expired", [], ["train"])
    assert (asked["state"], asked["stands"], asked["fetches"]) == ("granted", False, 0)
    assert "expired" in asked["why_not"]
    assert read("access", bench.state, {"org": "eve"}) == read("access", bench.state, {"data": "ada/other"}) == []
    for topic, argument in (("agreements", "agreement"), ("access", "request")):
        with pytest.raises(OperatorRefusal, match=r"begins? with 'zz'"):
            read(topic, bench.state, {argument: "zz"})


@pytest.mark.parametrize(
    ("time", "agreement_state", "status"),
    [("2099-12-31T23:59:59", "in force", "granted"), ("2100-01-01T00:00:00", "expired", "lapsed")],
)
def test_agreement_and_grant_last_through_their_last_day_and_end_at_midnight_utc(time, agreement_state, status):
    bench = ContractBench(ACCESS, ("ada", "bob"))
    bench.time_ms = parse_moment("2099-01-01")
    end_ms = parse_until("2099-12-31")
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    terms = Terms("Study", (OrgId("ada"), OrgId("bob")), ("ada/rows",), ("p",), (Operation.TRAIN,), end_ms, "")
    agreement, _ = bench.call("ada", "draft", terms, contract=AGREEMENTS)
    bench.call("bob", "sign", Sign(agreement), contract=AGREEMENTS)
    agreed, _ = bench.call("bob", "request", Ask("ada/rows", "p", Operation.TRAIN, agreement, ""))
    bench.call("ada", "grant", Grant(agreed))
    limited, _ = bench.call("bob", "request", Ask("ada/rows", "other", Operation.TRAIN, None, ""))
    bench.call("ada", "grant-terms", GrantOnTerms(limited, GrantTerms((Operation.TRAIN,), ends_ms=end_ms)))

    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), parse_moment(time)))),), ()))

    (shown,) = read("agreements", bench.state, {})
    assert (shown["state"], shown["until"]) == (agreement_state, "2099-12-31")
    requests = read("access", bench.state, {})
    assert [(entry["status"], entry["terms"]["until"]) for entry in requests] == [(status, "2099-12-31")] * 2
    assert [grant["state"] for grant in read("grants", bench.state, {"org": "ada"})] == [status] * 2


def test_a_rules_grant_after_a_revocation_waits_until_the_owner_declines_it():
    bench = ContractBench(ACCESS, ("ada", "bob"))
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), 0))),), ()))
    allowing = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))
    bench.call("ada", "deploy", rules.Deploy(allowing), contract=rules.RULES)

    def ask():
        return bench.call("bob", "request", Ask("ada/rows", "p", Operation.DOWNLOAD, None, ""))[0]

    def status(request):
        return read("access", bench.state, {"request": request.hex()})[0]["status"]

    first = ask()
    assert status(first) == "granted"
    bench.call("ada", "revoke", Revoke(first, "Ended."))
    second = ask()
    assert (status(first), status(second)) == ("revoked", "waiting")
    bench.call("ada", "revoke", Revoke(second, declines.NOT_ADMITTED))
    assert status(second) == "refused"


@pytest.mark.parametrize("way", ["request", "authorization"])
def test_a_rules_grant_waits_after_a_revocation_for_another_data_set_of_its_owner(way):
    bench = ContractBench(ACCESS, ("ada", "bob", "cem"))
    for name in ("rows", "derived"):
        bench.call("ada", "register", Register(name, Digest(bytes(32))), contract=SHARING)
    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), 0))),), ()))
    allowing = rules.RuleSet("open", ("derived", "rows"), (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))
    bench.call("ada", "deploy", rules.Deploy(allowing), contract=rules.RULES)

    def ask(org, data):
        return bench.call(org, "request", Ask(data, "p", Operation.DOWNLOAD, None, ""))[0]

    if way == "request":
        bench.call("ada", "revoke", Revoke(ask("bob", "ada/rows"), "Ended."))
    else:
        bench.call("ada", "authorize", Authorize("ada/rows", OrgId("bob")), contract=SHARING)
        bench.call("ada", "unauthorize", Unauthorize("ada/rows", OrgId("bob")), contract=SHARING)
    requests = [ask(org, "ada/derived").hex() for org in ("bob", "cem")]

    assert [read("access", bench.state, {"request": id_})[0]["status"] for id_ in requests] == ["waiting", "granted"]


@pytest.mark.parametrize(("operation", "later"), [(Operation.DOWNLOAD, "waiting"), (Operation.COMPUTE, "granted")])
def test_a_rules_grant_after_a_withdrawn_authorization_waits_for_its_key_or_its_time(operation, later):
    bench = ContractBench(ACCESS, ("ada", "bob"))
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    allowing = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ALLOW, ""))
    bench.call("ada", "deploy", rules.Deploy(allowing), contract=rules.RULES)
    bench.call("ada", "authorize", Authorize("ada/rows", "bob"), contract=SHARING)
    bench.call("ada", "unauthorize", Unauthorize("ada/rows", "bob"), contract=SHARING)
    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), 0))),), ()))

    id_, _ = bench.call("bob", "request", Ask("ada/rows", "p", operation, None, ""))

    request = store.request(view(bench.state, ACCESS.name), id_)
    times_ms = (request.changed_ms, request.changed_ms + DECLINE_MS)
    assert [status_of(bench.state, basis_of(id_, request), time_ms).name for time_ms in times_ms] == ["waiting", later]


def test_requests_that_are_taken_back_without_end_hide_none_that_waits_or_stands():
    bench = ContractBench(ACCESS, ("ada", "bob", "eve"))
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    granted, _ = bench.call("bob", "request", Ask("ada/rows", "p", Operation.TRAIN, None, ""))
    bench.call("ada", "grant", Grant(granted))
    waiting, _ = bench.call("bob", "request", Ask("ada/rows", "q", Operation.TRAIN, None, ""))
    for _ in range(LISTED_MAX):
        request, _ = bench.call("eve", "request", Ask("ada/rows", "p", Operation.TRAIN, None, ""))
        bench.call("eve", "cancel", Cancel(request))
    bench.state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), bench.time_ms))),), ()))

    shown = read("access", bench.state, {"org": "ada"})

    assert [one["id"] for one in shown[-2:]] == [waiting.hex(), granted.hex()]
    assert [one["asked"] for one in shown] == sorted((one["asked"] for one in shown), reverse=True)
    assert len(shown) == LISTED_MAX


def contradiction(society: Society, org: str, round_: int) -> Report:
    blank = Statement(
        VoteKind.PREPARE, OrgId(org), Height(1), round_, Digest(bytes(32)), None, None, Signature(bytes(64))
    )
    said = []
    for mark in (b"1", b"2"):
        statement = replace(blank, block=Digest(mark * 32))
        message = statement_signing_bytes(society.founding.chain, statement)
        said.append(replace(statement, signature=Signature(society.node_signer(org).sign(message))))
    return Report(*said)


def test_a_proven_contradiction_is_shown_with_the_members():
    society = Society(["ada", "bob", "cid", "dot"])
    society.blocks(1)
    assert read("membership", society.state, {})["faults"] == []

    assert society.call("ada", "report", contradiction(society, "dot", 3), contract=EVIDENCE).code == "ok"

    (shown,) = read("membership", society.state, {})["faults"]
    assert (shown["org"], shown["signed_twice"], shown["height"], shown["round"]) == ("dot", "prepare", 1, 3)
    assert (shown["reporter"], shown["suspended"]) == ("ada", True)


class CountedState(MemoryState):
    """Counts the entries that are read of it."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    def get(self, key: bytes) -> bytes | None:
        self.count += 1
        return super().get(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        for entry in super().scan(prefix):
            self.count += 1
            yield entry


@pytest.mark.tier("ci")
def test_a_list_does_not_take_longer_the_more_one_member_has_made():
    bench = ContractBench(ACCESS, ("ada", "eve"))
    bench.state = state = CountedState()
    state.apply(Writes(((HEAD_KEY, encode(Head(Height(9), bench.time_ms))),), ()))
    bench.call("ada", "register", Register("rows", Digest(bytes(32))), contract=SHARING)
    parties = (OrgId("ada"), OrgId("eve"))

    def read_after(number: int) -> dict[str, int]:
        for _ in range(number):
            name = f"d{bench.height}"
            bench.call("eve", "register", Register(name, Digest(bytes(32))), contract=SHARING)
            bench.call("eve", "register", schemas.Register(name, "", (COLUMN,)), contract=schemas.SCHEMAS)
            terms = Terms("Study", parties, (f"eve/{name}",), ("p",), (Operation.TRAIN,), 1 << 40, "")
            bench.call("eve", "draft", terms, contract=AGREEMENTS)
            bench.call("eve", "propose", JobTerms("j", "p", parties, 2, 1, b"{}"), contract=TRAINING)
            request, _ = bench.call("eve", "request", Ask("ada/rows", "p", Operation.TRAIN, None, ""))
            bench.call("eve", "cancel", Cancel(request))
        found = {}
        for topic in ("access", "agreements", "schemas", "sharing"):
            state.count = 0
            assert len(read(topic, state, {})) == LISTED_MAX
            found[topic] = state.count
        state.count = 0
        assert len(newest_jobs(view(state, "training"), LISTED_MAX)) == LISTED_MAX
        return {**found, "jobs": state.count}

    assert read_after(11 * LISTED_MAX) == read_after(LISTED_MAX)
    for kind in ("agreement", "job", "request"):
        assert len(read("ids", state, {"kind": kind, "begin": ""})) == MATCHES_MAX


def test_finding_the_running_jobs_decodes_no_other_job_twice():
    bench = ContractBench(TRAINING, ("ada", "eve"))
    for _ in range(RECORDS_READ_MAX + 1):
        job, _ = bench.call("eve", "propose", JobTerms("j", "p", (OrgId("ada"), OrgId("eve")), 2, 1, b"{}"))
        bench.call("ada", "refuse", Refuse(job, f"reason {bench.height}"))
    jobs = view(bench.state, "training")
    assert jobs_in(jobs, JobState.TRAINING) == []

    with patch.object(contract, "decode") as loaded, patch("node.ledger.contracts.training.store.decode") as decoded:
        assert jobs_in(jobs, JobState.TRAINING) == []

    assert loaded.call_count == decoded.call_count == 0


def test_who_contradicts_itself_without_end_hides_nobody_and_makes_no_endless_answer():
    society = Society(["ada", "bob", "cid", "dot"])
    society.blocks(1)
    proofs = [contradiction(society, "cid", round_) for round_ in range(20)] + [contradiction(society, "dot", 0)]
    reports = [society.sign("ada", "report", proof, contract=EVIDENCE) for proof in proofs]
    assert all(receipt.accepted for receipt in society.extend(*reports).receipts)

    shown = [(fault["org"], fault["round"]) for fault in read("membership", society.state, {})["faults"]]

    assert shown == [*(("cid", round_) for round_ in range(FAULTS_SHOWN_MAX)), ("dot", 0)]


def test_every_motion_has_its_released_kind_in_json():
    assert dict(MOTION_KINDS) == {
        membership.Admit: "admit",
        membership.Suspend: "suspend",
        membership.Remove: "remove",
        membership.Revoke: "revoke",
        membership.Replace: "replace",
        membership.Adopt: "adopt",
        membership.Upgrade: "upgrade",
    }
    assert set(MOTION_KINDS) == set(get_args(membership.Motion))
