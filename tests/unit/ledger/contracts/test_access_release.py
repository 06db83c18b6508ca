"""Which grants release a data set and its key, at each protocol version."""

import pytest

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.ledger.contracts.access import ACCESS, Ask, Fetch, Grant, Seal, store, why_not_served
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.sharing import SHARING, Register
from node.testing.contract_bench import ContractBench

ADA, BOB = OrgId("ada"), OrgId("bob")
ROOT = Digest(digest("root"))
REMOTE = (Operation.STATISTICS, Operation.COMPUTE, Operation.EVALUATE)


def granted(operation, protocol):
    bench = ContractBench(ACCESS, ("ada", "bob"), protocol=protocol)
    bench.call("ada", "register", Register("rows", ROOT), contract=SHARING)
    grant, _ = bench.call("bob", "request", Ask("ada/rows", "tests", operation, None, ""))
    bench.call("ada", "grant", Grant(grant))
    return bench, grant


@pytest.mark.parametrize("protocol", [1, 2])
@pytest.mark.parametrize("operation", [Operation.DOWNLOAD, Operation.TRAIN])
def test_download_and_train_release_the_key_and_chunks(operation, protocol):
    bench, grant = granted(operation, protocol)
    assert list(store.due(bench.view, ADA)) == [(grant, 1)]

    bench.call("ada", "seal", Seal(grant, 1, ROOT))
    fetch, _ = bench.call("bob", "fetch", Fetch(grant, 1))

    assert why_not_served(bench.view.ledger, fetch, BOB, time_ms=0) is None


@pytest.mark.parametrize("operation", REMOTE)
def test_version_2_refuses_to_seal_and_fetch_for_other_operations(operation):
    bench, grant = granted(operation, 2)

    assert list(store.due(bench.view, ADA)) == []
    for org, method, call in (("bob", "fetch", Fetch(grant, 1)), ("ada", "seal", Seal(grant, 1, ROOT))):
        with pytest.raises(Rejected) as refused:
            bench.call(org, method, call)
        assert refused.value.code == "not-fetchable"


@pytest.mark.parametrize("operation", REMOTE)
def test_version_1_records_such_a_fetch_but_it_is_not_served_before_or_after_the_upgrade(operation):
    bench, grant = granted(operation, 1)
    assert list(store.due(bench.view, ADA)) == [(grant, 1)]
    bench.call("ada", "seal", Seal(grant, 1, ROOT))
    fetch, _ = bench.call("bob", "fetch", Fetch(grant, 1))

    before = why_not_served(bench.view.ledger, fetch, BOB, time_ms=0)
    bench.upgrade()

    assert "does not allow fetching" in before
    assert why_not_served(bench.view.ledger, fetch, BOB, time_ms=0) == before
