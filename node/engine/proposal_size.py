"""Adapts the size of this member's proposals to what the network can decide in one round.

All members must execute a block within the round's time-out. On slow machines a full block takes longer, and every
round would fail. So the limit shrinks after a block that needed a round change, and grows after a full block that did
not.
"""

FIRST = 256
LEAST = 32
GROWTH = 2
CUT = 4


class ProposalSize:
    """The current limit, between `LEAST` and that of the chain."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._limit = min(FIRST, most)

    def decided(self, round_: int, transactions: int) -> None:
        """A block with this number of transactions became final in this round."""
        if round_ > 0:
            self._limit = max(min(LEAST, self._most), self._limit // CUT)
        elif transactions >= self._limit:
            self._limit = min(self._most, self._limit * GROWTH)

    def transactions_max(self, round_: int) -> int:
        """The limit for a proposal in this round."""
        return max(min(LEAST, self._most), self._limit // (1, CUT, CUT * CUT)[min(round_, 2)])
