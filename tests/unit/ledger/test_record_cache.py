"""The cache of decoded records. `stored_types` compares each stored record with its decoding."""

from contextlib import suppress
from dataclasses import dataclass

import pytest

from node.base.codec import DecodeError
from node.ledger.contracts.contract import RECORDS_READ_MAX, WritableView
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.testing.contract_bench import ContractBench


@dataclass(frozen=True, slots=True)
class Note:
    numbers: tuple[int, ...]


@pytest.fixture
def entries():
    return WritableView(Overlay(MemoryState()), "notes")


def test_a_stored_record_is_not_decoded_again_until_it_is_evicted(entries):
    note = Note((1, 2))

    entries.store("a", note)
    cached = entries.load(Note, "a")
    for number in range(RECORDS_READ_MAX):
        entries.store("b", Note((number,)))
    decoded = entries.load(Note, "a")

    assert cached is note
    assert decoded is not note
    assert decoded == note


def test_a_stored_record_is_not_returned_as_another_kind(entries):
    entries.store("a", Note((1, 2)))

    with pytest.raises(DecodeError):
        entries.load(int, "a")


@pytest.mark.parametrize("name", [name for name, contract in CONTRACTS.items() if next(contract.examples(), None)])
def test_the_records_of_a_contracts_examples_equal_their_decoding(name, stored_types):
    bench = ContractBench(CONTRACTS[name], ["ada", "bob", "cid", "dot"])
    examples, id_ = CONTRACTS[name].examples(), None

    with suppress(StopIteration):
        while True:
            call = examples.send(id_)
            id_, _ = bench.call(call.org, call.method, call.payload, contract=call.contract)

    assert stored_types
