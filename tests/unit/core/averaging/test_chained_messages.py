"""What one member of chained sums accepts from a peer that has a valid key."""

from dataclasses import replace

import numpy as np
import pytest

from node.base.codec import decode, encode
from node.base.types import Instant
from node.core.averaging.chained import (
    MEMBERS_MAX,
    MESSAGE_BYTES_MAX,
    Advance,
    Advanced,
    Cause,
    Chain,
    Checkpoint,
    Connected,
    Contributed,
    PeerFault,
    Received,
    Restarted,
    Send,
    WriteLog,
)
from node.core.averaging.chained.chain import ATTEMPT_MAX
from node.core.averaging.chained.messages import (
    NO_SESSION,
    PIECE_BYTES,
    Confirmation,
    Hello,
    Message,
    Part,
    Receipt,
    Signed,
    Total,
    Wire,
    hash_of,
)
from node.learning.spec.trees import WORDS_MAX
from tests.tools.chained_sums.algorithm import Algorithm
from tests.tools.chained_sums.network import Network, signer_of
from tests.tools.entropy import SeededEntropy

HELLO = Hello(0, bytes(32), 0)
PIECE = bytes(16)
NOT_SIGNED = [PeerFault("m01", "a message is not signed for this member and round")]
OUT_OF_ORDER = [PeerFault("m01", "a message is out of order")]


class Pair:
    """The member m00, which has sent its first part of a sum of 8 words. The test plays m01."""

    def __init__(self, words_max=8):
        network = Network(2, Algorithm(2, (words_max,)))
        self.setup = network.setup("m01")
        self.wire = Wire(self.setup, signer_of("m01"))
        self.chain = Chain(network.setup("m00"), "first", b"", signer_of("m00"), SeededEntropy(0))
        self.step(Connected("m01"))
        self.receive(self.wire.send("m00", NO_SESSION, 0, HELLO)[0].message)
        signed = decode(Message, self.step(Contributed(np.arange(8, dtype="<i4")))[-1].message).signed
        self.session, self.head = signed.session, signed.body.head

    def step(self, event):
        return self.chain.step(event, Instant(0, 0))

    def receive(self, message):
        return self.step(Received("m01", message))

    def part(self, pieces=(PIECE,), step=0):
        body = Part(0, tuple(map(hash_of, pieces)), self.head, ())
        return [send.message for send in self.wire.send("m00", self.session, step, body, pieces)]

    def send(self, body, step=0, piece=b""):
        return self.receive(self.wire.send("m00", self.session, step, body, [piece])[0].message)

    def total(self, step=0):
        return self.send(Total(0, (hash_of(PIECE),), wants_checkpoint=False), step, PIECE)


def kinds(effects):
    return [type(effect) for effect in effects]


def test_a_valid_part_and_total_complete_a_sum():
    pair = Pair()
    assert pair.chain.waiting_for == ("m01",)
    assert kinds(pair.receive(*pair.part())) == [Send]
    assert kinds(pair.total()) == [Advance]
    assert (pair.chain.sums, pair.chain.waiting_for) == (1, ())


@pytest.mark.parametrize(
    "change", [{"chain_id": b"other"}, {"job": b"other"}, {"training_round": 1}, {"base": b"x" * 32}, {"org": "m02"}]
)
def test_a_message_of_another_context_or_sender_is_rejected(change):
    pair = Pair()
    pair.wire = Wire(replace(pair.setup, **change), signer_of("m01"))
    assert pair.receive(*pair.part()) == NOT_SIGNED


def test_a_message_for_another_member_or_with_another_key_is_rejected():
    pair = Pair()
    assert pair.receive(pair.wire.send("m02", NO_SESSION, 0, HELLO)[0].message) == NOT_SIGNED
    pair.wire = Wire(pair.setup, signer_of("m02"))
    assert pair.receive(*pair.part()) == NOT_SIGNED


def test_no_byte_of_a_message_can_be_changed_or_removed():
    pair = Pair()
    (valid,) = pair.part()
    for at in range(len(valid)):
        assert kinds(pair.receive(valid[:at] + bytes([valid[at] ^ 1]) + valid[at + 1 :])) == [PeerFault]
        assert kinds(pair.receive(valid[:at])) == [PeerFault]
    assert kinds(pair.receive(valid)) == [Send]


def test_a_replayed_part_is_not_added_again():
    pair = Pair()
    pair.receive(*pair.part())
    assert pair.receive(*pair.part()) == OUT_OF_ORDER


def test_a_part_of_an_earlier_attempt_is_ignored():
    pair = Pair()
    pair.step(Connected("m01"))
    pair.send(replace(HELLO, attempt=1))
    pair.step(Contributed(np.arange(8, dtype="<i4")))
    assert pair.receive(*pair.part()) == []


def test_a_peer_cannot_run_ahead_to_fill_the_buffer():
    pair = Pair()
    assert pair.total() == pair.receive(*pair.part(step=1)) == OUT_OF_ORDER
    pair.receive(*pair.part())
    pair.total()
    assert pair.receive(*pair.part(step=1)) == []
    assert pair.total(step=1) == OUT_OF_ORDER


@pytest.mark.parametrize(
    ("words_max", "sizes"),
    [(8, [20]), (8, [0, 16]), (PIECE_BYTES, [PIECE_BYTES + 4]), (PIECE_BYTES, [PIECE_BYTES] * 3)],
)
def test_oversized_ranges_and_padding_pieces_are_rejected(words_max, sizes):
    pair = Pair(words_max)
    effects = [effect for message in pair.part([bytes(size) for size in sizes]) for effect in pair.receive(message)]
    assert effects[0] == PeerFault("m01", "a piece has the wrong size")


def test_an_oversized_message_is_not_decoded():
    assert Pair().receive(bytes(MESSAGE_BYTES_MAX + 1)) == [PeerFault("m01", "a message has 1,114,113 bytes")]


def test_the_largest_honest_message_is_within_the_limit():
    pieces = (bytes(32),) * (4 * WORDS_MAX // PIECE_BYTES)
    part = Part(0, pieces, bytes(32), (Receipt(bytes(32), bytes(64)),) * MEMBERS_MAX)
    assert len(encode(Message(Signed(NO_SESSION, 0, part, bytes(64)), bytes(PIECE_BYTES)))) <= MESSAGE_BYTES_MAX


@pytest.mark.parametrize("change", [{"attempt": -1}, {"logged": -1}, {"logged": 33}])
def test_a_hello_out_of_range_is_rejected(change):
    assert Pair().send(replace(HELLO, **change)) == [PeerFault("m01", "a hello is out of range")]


def test_the_highest_attempt_number_does_not_overflow():
    pair = Pair()
    pair.send(replace(HELLO, attempt=ATTEMPT_MAX))
    assert kinds(pair.step(Connected("m01"))) == [Restarted, Send]


def test_a_confirmation_of_fewer_sums_than_were_logged_is_a_fork():
    pair = Pair()
    (failed,) = pair.send(Confirmation(Checkpoint(0, bytes(32), bytes(32)), ()))
    assert (failed.cause, failed.culprit) == (Cause.FORK, None)
    assert pair.receive(*pair.part()) == pair.step(Connected("m01")) == []


def test_a_repeat_that_is_steered_to_an_early_end_is_refused():
    pair = Pair()
    pair.receive(*pair.part())
    pair.total()
    pair.step(Advanced("second", b"2" * 32))
    assert kinds(pair.step(Contributed(np.arange(8, dtype="<i4")))) == [WriteLog, Send]

    pair.send(replace(HELLO, attempt=1))
    signed = decode(Message, pair.step(Contributed(np.arange(8, dtype="<i4")))[-1].message).signed
    pair.session = signed.session
    pair.send(Part(1, (hash_of(PIECE),), signed.body.head, ()), piece=PIECE)
    pair.send(Total(1, (hash_of(b"x" * 16),), wants_checkpoint=False), piece=b"x" * 16)

    (failed,) = pair.step(Advanced("last", b"3" * 32, is_final=True))
    assert failed.cause is Cause.OTHER_STATE
    assert pair.chain.stored is None
