"""The defaults of an offer's limit per member."""

import pytest

from node.api.resources import MemberLimit
from node.ledger.contracts.resources import Amount


@pytest.mark.parametrize(
    ("limit", "expected"),
    [
        ({"cpu": 4}, Amount(4, 16_000, 2, 500)),
        ({"cpu": 4, "memory": "64 GB"}, Amount(4, 64_000, 2, 500)),
        ({"gpu": 1}, Amount(16, 64_000, 1, 500)),
        ({"cpu": 0}, Amount(0, 0, 2, 500)),
    ],
)
def test_limit_on_cores_applies_in_proportion_to_memory(limit, expected):
    assert MemberLimit(**limit).within(Amount(16, 64_000, 2, 500)) == expected


def test_offer_of_storage_alone_can_have_a_limit():
    assert MemberLimit(storage="100 MB").within(Amount(0, 0, 0, 500)) == Amount(0, 0, 0, 100)
