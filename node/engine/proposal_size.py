"""Adapts the size of this member's proposals to what the network can decide in one round.

All members must execute a block within the round's time-out. On slow machines a full block takes longer, and every
round would fail. So the limit shrinks after a block that needed a round change, and grows after a full block that did
not.
"""

LIMIT_INITIAL = 256
LIMIT_MIN = 32
GROWTH_FACTOR = 2
SHRINK_FACTOR = 4


class ProposalSize:
    """The current limit, between `LIMIT_MIN` and the chain's maximum."""

    def __init__(self, maximum: int) -> None:
        self._maximum = maximum
        self._limit = min(LIMIT_INITIAL, maximum)

    def decided(self, round_: int, transactions: int) -> None:
        """A block with this number of transactions became final in this round."""
        if round_ > 0:
            self._limit = max(min(LIMIT_MIN, self._maximum), self._limit // SHRINK_FACTOR)
        elif transactions >= self._limit:
            self._limit = min(self._maximum, self._limit * GROWTH_FACTOR)

    def transactions_max(self, round_: int) -> int:
        """The limit for a proposal in this round."""
        return max(
            min(LIMIT_MIN, self._maximum),
            self._limit // (1, SHRINK_FACTOR, SHRINK_FACTOR * SHRINK_FACTOR)[min(round_, 2)],
        )
