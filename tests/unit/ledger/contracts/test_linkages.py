"""The rules of the contract `linkages`."""

from dataclasses import replace

import pytest

from node.ledger.contracts import linkages
from node.ledger.contracts.linkages import LINKAGES, Approve, End, IdField, IdKind, Purpose, State, Terms
from node.testing.contract_bench import ContractBench
from tests.tools.society import Society

FIELD = IdField("national_id", IdKind.TEXT)
TERMS = Terms("ada", "bob", Purpose.MATCH, (FIELD,))
ORGS = ("ada", "bob", "cid")


def proposed():
    bench = ContractBench(LINKAGES, ORGS)
    id_, _ = bench.call("ada", "propose", TERMS)
    return bench, id_


def test_a_linkage_needs_both_approvals_and_is_listed_for_its_parties():
    bench, id_ = proposed()

    bench.call("bob", "approve", Approve(id_))
    half = linkages.linkage(bench.view, id_)
    assert bench.refused("bob", "approve", Approve(id_)) == "already-approved"
    bench.call("ada", "approve", Approve(id_))

    assert (half.state, half.waiting_for) == (State.PROPOSED, ("ada",))
    assert linkages.linkage(bench.view, id_).state is State.APPROVED
    assert [len(list(linkages.newest(bench.view, 9, org))) for org in (*ORGS, None)] == [1, 1, 0, 1]


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"proposer": "cid"}, "bad-terms"),
        ({"partner": "ada"}, "bad-terms"),
        ({"partner": "eve"}, "not-member"),
        ({"fields": ()}, "bad-terms"),
        ({"fields": (FIELD,) * 9}, "bad-terms"),
        ({"fields": (replace(FIELD, label=""),)}, "bad-terms"),
        ({"fields": (replace(FIELD, label="a\nb"),)}, "bad-terms"),
        ({"description": "x" * 501}, "bad-terms"),
    ],
)
def test_bad_terms_are_refused(changes, code):
    assert ContractBench(LINKAGES, ORGS).refused("ada", "propose", replace(TERMS, **changes)) == code


@pytest.mark.parametrize(("method", "state"), [("refuse", State.REFUSED), ("stop", State.STOPPED)])
def test_only_a_party_ends_a_linkage_and_that_is_final(method, state):
    bench, id_ = proposed()
    assert bench.refused("cid", method, End(id_, "")) == "not-party"
    assert bench.refused("cid", "approve", Approve(id_)) == "not-party"
    assert bench.refused("bob", method, End(bytes(32), "")) == "unknown-linkage"
    assert bench.refused("bob", method, End(id_, "a\nb")) == "bad-reason"

    bench.call("bob", method, End(id_, "no"))

    record = linkages.linkage(bench.view, id_)
    assert (record.state, record.ended_by, record.why, record.waiting_for) == (state, "bob", "no", ())
    assert bench.refused("ada", "approve", Approve(id_)) == "ended"


def test_an_approval_is_stopped_instead_of_refused():
    bench, id_ = proposed()
    bench.call("bob", "approve", Approve(id_))

    assert bench.refused("bob", "refuse", End(id_, "")) == "already-approved"
    bench.call("bob", "stop", End(id_, ""))


def test_before_protocol_5_a_call_gets_the_receipt_of_a_release_without_the_contract():
    society = Society(list(ORGS), protocol=4)
    unknown = society.call("ada", "propose", TERMS, contract="no-such-contract")

    receipts = [society.call("ada", method, TERMS, contract=linkages.NAME) for method in LINKAGES.methods]

    assert {(receipt.code, receipt.reason, receipt.events) for receipt in receipts} == {
        ("unknown-contract", unknown.reason, ())
    }


def test_before_protocol_6_a_loose_id_gets_the_receipt_of_an_undecodable_payload():
    terms = replace(TERMS, fields=(FIELD, IdField("name", IdKind.LOOSE)))
    society = Society(list(ORGS), protocol=5)

    loose = society.call("ada", "propose", terms, contract=linkages.NAME)
    malformed = society.call("ada", "propose", FIELD, contract=linkages.NAME)

    assert (loose.code, loose.reason) == ("bad-payload", malformed.reason)
    assert Society(list(ORGS), protocol=6).call("ada", "propose", terms, contract=linkages.NAME).accepted
