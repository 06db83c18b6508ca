"""From protocol 7, an agreement names its recipients, and its owners can grant without a request."""

from dataclasses import replace

import pytest

from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts import access, sharing
from node.ledger.contracts.agreements import AGREEMENTS, Operation, Scope, Sign, Terms, Withdraw
from node.testing.contract_bench import ContractBench

ORGS = ("bank", "car", "home", "rival")
DATA = "car/clients"
TERMS = Terms(
    title="Scoring",
    parties=("bank", "car", "home"),
    data=(DATA,),
    purposes=("scoring",),
    operations=(Operation.TRAIN,),
    expires_ms=1 << 40,
    conditions="",
    scope=Scope(recipients=("bank",)),
)


def new_bench(protocol=7):
    bench = ContractBench(access.ACCESS, ORGS, protocol=protocol)
    bench.call("car", "register", sharing.Register("clients", Digest(bytes(32))), contract=sharing.SHARING)
    return bench


def signed(terms=TERMS):
    """The bench, and the grant that the agreement lists."""
    bench = new_bench()
    agreement, _ = bench.call("bank", "draft", terms, contract=AGREEMENTS)
    for org in ("car", "home"):
        bench.call(org, "sign", Sign(agreement), contract=AGREEMENTS)
    granted = access.GrantTerms(terms.operations, agreement=agreement, columns=("rate",))
    return bench, access.GrantAgreed(DATA, "bank", "scoring", granted)


def test_records_without_the_new_fields_keep_their_encoding():
    assert encode(Scope()) == bytes(9)
    assert encode(access.GrantTerms((Operation.TRAIN,))) == b"\x00\x00\x00\x01\x01" + bytes(5)


def test_new_fields_are_malformed_before_the_vote():
    bench = new_bench(protocol=6)
    request, _ = bench.call("bank", "request", access.Ask(DATA, "scoring", Operation.TRAIN, None, ""))
    with_columns = access.GrantOnTerms(request, access.GrantTerms((Operation.TRAIN,), columns=("rate",)))

    assert bench.refused("car", "grant-terms", with_columns) == "bad-payload"
    assert ContractBench(AGREEMENTS, ORGS, protocol=6).refused("bank", "draft", TERMS) == "bad-payload"


@pytest.mark.parametrize("recipients", [(), ("rival",), ("home", "bank")])
def test_recipients_must_be_sorted_parties(recipients):
    terms = replace(TERMS, scope=Scope(recipients=recipients))

    assert ContractBench(AGREEMENTS, ORGS).refused("bank", "draft", terms) == "bad-terms"


def test_only_recipients_get_access_under_the_agreement():
    bench, call = signed()
    request = access.Ask(DATA, "scoring", Operation.TRAIN, call.granted.agreement, "")

    assert bench.refused("home", "request", request) == "not-recipient"
    assert bench.refused("car", "grant-agreed", replace(call, recipient="home")) == "not-recipient"


def test_grant_is_given_once_by_the_owner_and_ends_with_the_agreement():
    bench, call = signed()
    assert bench.refused("bank", "grant-agreed", call) == "not-owner"

    grant, _ = bench.call("car", "grant-agreed", call)

    assert bench.refused("car", "grant-agreed", call) == "already-granted"
    bench.call("bank", "fetch", access.Fetch(grant, 1))
    bench.call("home", "withdraw", Withdraw(call.granted.agreement, ""), contract=AGREEMENTS)
    assert bench.refused("bank", "fetch", access.Fetch(grant, 1)) == "agreement-withdrawn"


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"operations": (Operation.DOWNLOAD,)}, "operation-outside"),
        ({"operations": ()}, "bad-terms"),
        ({"columns": None}, "bad-terms"),
        ({"columns": ("rate",) * 513}, "bad-terms"),
        ({"ruled": (1,)}, "bad-terms"),
        ({"agreement": None}, "bad-terms"),
    ],
)
def test_grant_cannot_differ_from_the_agreement(changes, code):
    bench, call = signed()

    assert bench.refused("car", "grant-agreed", replace(call, granted=replace(call.granted, **changes))) == code


def test_agreement_without_recipients_grants_nothing():
    bench, call = signed(replace(TERMS, scope=Scope()))

    assert bench.refused("car", "grant-agreed", call) == "bad-terms"
