"""Checks every record that a contract stores in any of these tests."""

import pytest

from node.base.codec import decode, encode
from node.ledger.contracts.contract import WritableView


@pytest.fixture(autouse=True)
def stored_types(monkeypatch):
    """The types that the test has stored. It fails if a record differs from its decoding.

    `load` returns stored objects from a cache, so a member with a cold cache would otherwise compute with other values.
    Unlike `==`, `repr` tells an enum from its number, and `True` from 1.
    """
    types, different, store = set(), [], WritableView.store

    def checked_store(self, key, value):
        store(self, key, value)
        types.add(type(value))
        decoded = decode(type(value), encode(value))
        if (value, repr(value)) != (decoded, repr(decoded)):
            different.append((key, value, decoded))

    monkeypatch.setattr(WritableView, "store", checked_store)
    yield types
    assert different == []
