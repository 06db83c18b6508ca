"""A stand-in for boosting: every total changes the state, and the state decides all later words."""

import hashlib
from dataclasses import dataclass

import numpy as np

from node.core.averaging.sum import Int32s


@dataclass(frozen=True, slots=True)
class State:
    """`sums` counts over all rounds."""

    sums: int = 0
    digest: bytes = bytes(32)


@dataclass(frozen=True, slots=True)
class Algorithm:
    """A job of `sums` sums, whose lengths cycle through `lengths`."""

    sums: int
    lengths: tuple[int, ...] = (40, 61)

    def words(self, rows: str, state: State) -> Int32s:
        """What a member with these rows contributes. The words cover the whole range of int32."""
        size = 4 * self.lengths[state.sums % len(self.lengths)]
        return np.frombuffer(hashlib.shake_128(rows.encode() + state.digest).digest(size), "<i4")

    def advance(self, state: State, total: Int32s) -> State:
        """The state after a sum."""
        return State(state.sums + 1, hashlib.sha256(state.digest + total.tobytes()).digest())

    def result(self, rows: list[str]) -> State:
        """The last state, from plain sums."""
        state = State()
        while state.sums < self.sums:
            total = np.sum([self.words(own, state) for own in rows], axis=0, dtype=np.int64)
            state = self.advance(state, total.astype("<i4"))
        return state
