"""Amounts in offers and leases, as people write them."""

import pytest

from node.api.errors import InvalidArgument
from node.api.resources import AmountSpec, Resources
from node.app.text.units import AmountError, duration_ms, size_mb
from node.ledger.contracts.resources import Amount


def test_cores_and_gpus_come_with_what_an_item_needs_beside_them():
    assert AmountSpec(cpu=4).amount == Amount(4, 4_000)
    assert AmountSpec(gpu=1).amount == Amount(1, 1_000, 1)
    assert AmountSpec(cpu=1, memory="8 GB").amount == Amount(1, 8_000)
    assert AmountSpec(storage="1 GB").amount == Amount(storage_mb=1_000)


def test_units_may_be_spelled_out():
    assert {duration_ms(text) for text in ("2h", "2 hours", "120m", "120 Minutes")} == {7_200_000}
    assert {size_mb(text) for text in ("16GB", "16 gb", "16G", "16\N{NO-BREAK SPACE}GB")} == {16_000}


@pytest.mark.parametrize("text", ["2", "2 GB", "two hours", "9" * 400 + "h"])
def test_what_is_no_time_is_refused(text):
    with pytest.raises(AmountError, match="is not a duration"):
        duration_ms(text)


async def test_a_bandwidth_under_the_minimum_is_rejected_without_a_daemon(tmp_path):
    resources, file = Resources(None), tmp_path / "offer.toml"
    file.write_text('cpu = 2\nlease = { cpu = 1, bandwidth = "4Mbit" }')

    with pytest.raises(InvalidArgument, match="at least 5 Mbit/s, not 1Mbit"):
        await resources.lease("1h", cpu=1, bandwidth="1Mbit")
    with pytest.raises(InvalidArgument, match="at least 5 Mbit/s, not 4Mbit"):
        await resources.offer(file, bandwidth="5Mbit")
