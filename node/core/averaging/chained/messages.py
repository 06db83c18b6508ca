"""The messages of chained sums, their signatures, and the receipts that prove an equivocation."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import ClassVar, Final

from node.base.codec import DecodeError, decode, encode
from node.base.crypto import digest, verify
from node.base.extras import optional_imports
from node.base.ports import Signer
from node.base.types import Digest, OrgId, Signature
from node.core.averaging.chained.errors import InvalidMessageError
from node.core.averaging.chained.types import Checkpoint, Send, Setup
from node.core.averaging.sum.integers import Buffer, Int32s

with optional_imports("blake3"):
    from blake3 import blake3

PIECE_BYTES: Final = 1 << 20
MESSAGE_BYTES_MAX: Final = PIECE_BYTES + (1 << 16)
NO_SESSION: Final = Digest(bytes(32))


class Phase(IntEnum):
    """The kind of a message."""

    HELLO = 0
    PART = 1
    TOTAL = 2
    CONFIRMATION = 3
    OPENING = 4


@dataclass(frozen=True, slots=True)
class Receipt:
    """Proves to a third member which `Total` its holder received."""

    body: Digest
    signature: Signature


Receipts = tuple[Receipt, ...]
"""One for each peer of their holder, in the order of names. There are none before an attempt's first total."""


@dataclass(frozen=True, slots=True)
class Hello:
    """Joins an attempt."""

    PHASE: ClassVar[Phase] = Phase.HELLO
    attempt: int
    nonce: Digest
    logged: int
    """The number of sums in the sender's log. No checkpoint may come earlier."""


@dataclass(frozen=True, slots=True)
class Part:
    """The sender's masked words in the recipient's range."""

    PHASE: ClassVar[Phase] = Phase.PART
    attempt: int
    pieces: tuple[Digest, ...]
    head: Digest
    """The hash from which the masks derive."""
    receipts: Receipts


@dataclass(frozen=True, slots=True)
class Total:
    """The sum in the sender's range. All recipients get the same."""

    PHASE: ClassVar[Phase] = Phase.TOTAL
    attempt: int
    pieces: tuple[Digest, ...]
    wants_checkpoint: bool


@dataclass(frozen=True, slots=True)
class Confirmation:
    """The sender has stored this result, and will never store another. It stays valid in later attempts."""

    PHASE: ClassVar[Phase] = Phase.CONFIRMATION
    checkpoint: Checkpoint
    receipts: Receipts


@dataclass(frozen=True, slots=True)
class SealedTotal(Total):
    """The total of a sealed sum, which still has every member's self mask."""

    commitment: Digest
    """To the seed of the sender's self mask."""


@dataclass(frozen=True, slots=True)
class Opening:
    """Its piece is the seed of the sender's self mask, encrypted for the recipient."""

    PHASE: ClassVar[Phase] = Phase.OPENING
    attempt: int
    pieces: tuple[Digest, ...]
    head: Digest
    """Covers the totals that the sender has sealed."""
    receipts: Receipts


Transferred = Part | Total | Opening
"""The bodies that have pieces."""
Body = Hello | Part | Total | Confirmation | SealedTotal | Opening


@dataclass(frozen=True, slots=True)
class Signed:
    """A body, signed for one recipient."""

    session: Digest
    """The hash of all members' hellos, or `NO_SESSION` before they have arrived."""
    step: int
    """The number of completed sums."""
    body: Body
    signature: Signature


@dataclass(frozen=True, slots=True)
class Message:
    """A `Transferred` body takes one message for each of its pieces. Other bodies have no piece."""

    signed: Signed
    piece: bytes


class Wire:
    """Signs one member's messages, and verifies those that it receives."""

    def __init__(self, setup: Setup, signer: Signer) -> None:
        self._org, self._keys, self._signer = setup.org, setup.keys, signer
        self.context = digest(
            "lepton/chained/context", setup.chain_id, setup.job, encode(setup.training_round), setup.base
        )

    def send(self, peer: OrgId, session: Digest, step: int, body: Body, pieces: Sequence[bytes] = (b"",)) -> list[Send]:
        """The messages that carry `body` to `peer`."""
        statement = self._statement(self._org, peer, session, step, body.PHASE, body_digest(body))
        signed = Signed(session, step, body, Signature(self._signer.sign(statement)))
        return [Send(peer, encode(Message(signed, piece))) for piece in pieces]

    def open(self, peer: OrgId, encoded: bytes) -> Message:
        """Raises `InvalidMessageError` unless `peer` signed the body for this member and round."""
        if len(encoded) > MESSAGE_BYTES_MAX:
            raise InvalidMessageError(f"a message has {len(encoded):,} bytes")
        try:
            message = decode(Message, encoded)
        except DecodeError as error:
            raise InvalidMessageError(f"a message is malformed: {error}") from error
        signed = message.signed
        statement = self._statement(
            peer, self._org, signed.session, signed.step, signed.body.PHASE, body_digest(signed.body)
        )
        if not verify(self._keys[peer], statement, signed.signature):
            raise InvalidMessageError("a message is not signed for this member and round")
        return message

    def proves(self, receipt: Receipt, sender: OrgId, holder: OrgId, session: Digest, step: int) -> bool:
        """Whether `sender` signed that total for `holder`."""
        statement = self._statement(sender, holder, session, step, Phase.TOTAL, receipt.body)
        return verify(self._keys[sender], statement, receipt.signature)

    def _statement(
        self, sender: OrgId, recipient: OrgId, session: Digest, step: int, phase: Phase, body: Digest
    ) -> bytes:
        place = sender.encode(), recipient.encode(), session, encode(step), bytes([phase])
        return digest("lepton/chained/message", self.context, *place, body)


def body_digest(body: Body) -> Digest:
    """Covers the pieces too, through their hashes."""
    return Digest(digest("lepton/chained/body", encode(body)))


def split(words: Int32s) -> list[bytes]:
    """The pieces of a range. An empty range has one empty piece."""
    data = words.view("u1")
    return [data[at : at + PIECE_BYTES].tobytes() for at in range(0, data.size or 1, PIECE_BYTES)]


def hash_of(data: Buffer) -> Digest:
    """The hash of a piece or a vector."""
    return Digest(blake3(data).digest())
