"""What is sealed to a member opens with its key, or is refused in one way."""

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.base.crypto import SealError, open_sealed, seal


def test_what_is_sealed_opens_with_the_key_in_its_context_alone() -> None:
    key = X25519PrivateKey.from_private_bytes(bytes(range(32)))
    sealed = seal(key.public_key().public_bytes_raw(), b"words", b"for this")

    assert open_sealed(key.private_bytes_raw(), sealed, b"for this") == b"words"
    with pytest.raises(SealError):
        open_sealed(key.private_bytes_raw(), sealed, b"for that")


@pytest.mark.parametrize("key", [bytes(32), b"\x01" + bytes(31), b"\xec" + b"\xff" * 30 + b"\x7f"])
def test_nothing_is_sealed_to_a_key_of_a_small_order(key: bytes) -> None:
    with pytest.raises(SealError, match="must rotate"):
        seal(key, b"words", b"")
