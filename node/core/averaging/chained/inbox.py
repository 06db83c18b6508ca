"""The parts, totals and openings that one peer has sent in one attempt. At most two ranges are buffered."""

from collections import deque
from dataclasses import dataclass, field

import numpy as np

from node.core.averaging.chained.errors import InvalidMessageError
from node.core.averaging.chained.messages import PIECE_BYTES, Message, Opening, Signed, Transferred, hash_of
from node.core.averaging.sum.integers import Int32s


@dataclass(slots=True)
class Transfer:
    """A range, and the pieces of it that have arrived."""

    signed: Signed
    body: Transferred
    pieces: list[bytes] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        """Whether all pieces have arrived."""
        return len(self.pieces) == len(self.body.pieces)

    @property
    def size(self) -> int:
        """The bytes that have arrived."""
        return sum(map(len, self.pieces))

    def add_to(self, words: Int32s) -> None:
        """`words` must have this range's size."""
        for index, piece in enumerate(self.pieces):
            words[index * PIECE_BYTES // 4 :][: len(piece) // 4] += np.frombuffer(piece, "<i4")


class Inbox:
    """Accepts ranges only in the protocol's order: each of `phases` for each sum."""

    def __init__(self, range_bytes_max: int, phases: tuple[type[Transferred], ...]) -> None:
        self._phases = phases
        self.transfers = deque[Transfer]()
        self._range_bytes_max = range_bytes_max
        self._completed = 0

    @property
    def has_range(self) -> bool:
        """Whether the first of `transfers` is complete."""
        return bool(self.transfers) and self.transfers[0].is_complete

    def add(self, message: Message, body: Transferred, phases_sent: int) -> None:
        """A peer needs this member's message of one phase to send its own of the next, so it cannot run ahead."""
        if type(body) not in self._phases:
            raise InvalidMessageError("a message is for another kind of sum")
        # An opening follows the totals, which complete its sum.
        sums = message.signed.step - isinstance(body, Opening)
        position = len(self._phases) * sums + self._phases.index(type(body))
        if position != self._completed or position > phases_sent:
            raise InvalidMessageError("a message is out of order")
        is_first = not self.transfers or self.transfers[-1].is_complete
        transfer = Transfer(message.signed, body) if is_first else self.transfers[-1]
        index, size = len(transfer.pieces), len(message.piece)
        if transfer.signed != message.signed or body.pieces[index : index + 1] != (hash_of(message.piece),):
            raise InvalidMessageError("a piece differs from the one that was signed")
        is_last = index == len(body.pieces) - 1
        if (
            not (size <= PIECE_BYTES if is_last else size == PIECE_BYTES)
            or transfer.size + size > self._range_bytes_max
        ):
            raise InvalidMessageError("a piece has the wrong size")
        transfer.pieces.append(message.piece)
        self._completed += is_last
        if is_first:
            self.transfers.append(transfer)
