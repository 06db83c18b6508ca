"""X25519 key exchange."""

import pytest

from node.base.crypto import exchange_public_key, is_exchange_key, shared_secret

ORDER_EIGHT = bytes.fromhex("e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800")


def test_both_sides_compute_the_same_secret():
    first, second = bytes(range(32)), bytes(range(1, 33))

    assert is_exchange_key(exchange_public_key(first))
    assert shared_secret(first, exchange_public_key(second)) == shared_secret(second, exchange_public_key(first))


@pytest.mark.parametrize("key", [b"", bytes(31), bytes(32), b"\x01" + bytes(31), ORDER_EIGHT, b"\x09" + bytes(32)])
def test_malformed_and_low_order_keys_are_rejected(key):
    assert not is_exchange_key(key)
