"""Signed integers of any width as slots of a contribution, and slots that follow another contribution's."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.leaves import Chunk
from node.core.averaging.sum.limbs import LIMB_BITS, join, split
from node.core.averaging.sum.packing import Contribution
from node.core.averaging.sum.reduction import Sums


def to_slots(numbers: Sequence[int], limbs: int) -> Int32s:
    """The numbers modulo 2^(21 limbs), in `limbs` slots each."""
    residues = np.array([number % (1 << LIMB_BITS * limbs) for number in numbers], object)
    return np.concatenate(split(residues, limbs)).astype(np.int32)


def from_slots(sums: Int32s, limbs: int) -> list[int]:
    """The sums of the numbers, from the sum of their slots. Each is the residue that is closest to zero."""
    half = 1 << LIMB_BITS * limbs - 1
    return [(total + half) % (2 * half) - half for total in join(sums.reshape(limbs, -1))]


class Extended(Contribution):
    """A weighted contribution, followed by slots that get no weight."""

    is_weighted = True

    def __init__(self, head: Contribution | None, tail: Int32s, length: int) -> None:
        """Without a `head`, zeros precede the `tail`."""
        assert head is None or (head.is_weighted and head.length + tail.size == length)
        self.length = length
        self.norm = 0.0 if head is None else head.norm
        self._head, self._tail = head, tail

    def values(self, start: int, stop: int) -> Int32s:
        size = self.length - self._tail.size
        tail = self._tail[max(0, start - size) : max(0, stop - size)]
        if start >= size:
            return tail.copy()
        if self._head is None:
            head = np.zeros(min(stop, size) - start, np.int32)
        else:
            head = self._head.values(start, stop)
        return np.concatenate([head, tail]) if tail.size else head

    def finish(self) -> None:
        if self._head is not None:
            self._head.finish()


class Leading:
    """A sum without its last slots. Implements `Sums`."""

    def __init__(self, sums: Sums, omitted: int) -> None:
        self.layout = replace(sums.layout, length=sums.layout.length - omitted)
        self.weight = sums.weight
        self._sums = sums

    def blocks(self, chunks: Iterable[Chunk] | None = None) -> Iterator[tuple[int, Int32s]]:
        """See `Total`."""
        for start, values in self._sums.blocks(chunks):
            if start < self.layout.length:
                yield start, values[: self.layout.length - start]
