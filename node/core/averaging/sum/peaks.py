"""Measures the range of a narrow round: each member's masked, blurred peaks, whose total bounds the sum.

A *block* is a leaf that lies inside one tensor of parameters, and in which the base model has no zero. A padding row or
a pruned weight must stay exactly zero, so its leaf has full width, like all others that are no blocks. A *group* is up
to 64 consecutive leaves of one tensor. Its *peak* is the largest rotated value of its blocks: see `rotation`.

A member sends p + U{0, ..., ceil(p / 4)} for each peak p, so that the total cannot confirm an exact guess. It adds a
pairwise mask with every other participant, modulo 2^64. These masks have no shares, so only the total of all opens.

Which leaves are narrow depends only on the base model, the terms and the ledger. A member never compares a level with
its own peak: whoever measures last can choose the levels, and any reaction would let it bisect that peak.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.types import OrgId
from node.core.averaging.sum.integers import Int32s, RuleError
from node.core.averaging.sum.layout import BLOCK_VALUES, Layout
from node.core.averaging.sum.masks import Keystream
from node.core.averaging.sum.packing import Contribution
from node.core.averaging.sum.rotation import rotated_peaks
from node.ledger.contracts.training.measure_types import GROUPS_MAX, PEAK_BYTES

GROUP_LEAVES: Final = 64
_NO_GROUP: Final = -1
_BLUR_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class Groups:
    """Where the blocks of a round's base model are."""

    layout: Layout
    """The job's, without levels."""
    of_leaf: NDArray[np.int64]
    """Each leaf's group, or -1 if it is no block."""
    count: int

    @classmethod
    def of(cls, layout: Layout, parameters: Iterable[tuple[int, int]], base: NDArray[np.float32]) -> Groups:
        """`parameters` has the (start, stop) of each tensor that is no buffer. Padded leaves have no groups."""
        leaf = layout.leaf
        of_leaf = np.full(layout.count, _NO_GROUP)
        if layout.width < leaf:
            return cls(layout, of_leaf, 0)
        spans = _group_spans(parameters, leaf)
        for group, (start, stop) in enumerate(spans):
            # Comparing is faster than the cast in `all`.
            is_nonzero = base[start * leaf : stop * leaf] != 0
            has_no_zero = is_nonzero.reshape(-1, leaf).all(axis=1)
            of_leaf[start:stop][has_no_zero] = group
        return cls(layout, of_leaf, len(spans))

    def with_levels(self, levels: bytes) -> Layout:
        """The round's layout, given the ledger's levels. Raises `RuleError` if they are for another model."""
        if levels and len(levels) != self.count:
            raise RuleError(f"the ledger has {len(levels)} levels for this round, but the model needs {self.count}")
        by_leaf = np.zeros(self.of_leaf.size, np.uint8)
        if levels:
            is_block = self.of_leaf != _NO_GROUP
            by_leaf[is_block] = np.frombuffer(levels, np.uint8)[self.of_leaf[is_block]]
        return replace(self.layout, levels=by_leaf.tobytes())


class Peaks:
    """Finds a member's peaks while its steps pass on their way to or from the disk."""

    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self._peaks = np.zeros(groups.count, np.int64)
        self._position = 0

    def add(self, piece: Int32s) -> None:
        """Take the next of the `pieces_of` an update."""
        leaf = self._groups.layout.leaf
        first = self._position // leaf
        rows = piece[: piece.size - piece.size % leaf].reshape(-1, leaf)
        of_row = self._groups.of_leaf[first : first + len(rows)]
        is_block = of_row != _NO_GROUP
        if is_block.any():
            np.maximum.at(self._peaks, of_row[is_block], rotated_peaks(rows)[is_block])
        self._position += piece.size

    def masked(self, org: OrgId, blur: bytes, pair_secrets: Mapping[OrgId, bytes]) -> bytes:
        """The measure of the member `org`. `blur` is its own secret, and it shares one with every other participant."""
        assert self._position == self._groups.layout.length, "a measure covers the whole update"
        stream = Keystream(blur)
        blurred = []
        for group, peak in enumerate(self._peaks.tolist()):
            random = int.from_bytes(stream.read(_BLUR_BYTES * group, _BLUR_BYTES).tobytes())
            blurred.append(peak + random % (-(-peak // 4) + 1))
        words = np.array(blurred, "<u8")
        for peer, secret in pair_secrets.items():
            mask = Keystream(secret).read(0, PEAK_BYTES * words.size).view("<u8")
            if peer > org:
                words += mask
            else:
                words -= mask
        return words.tobytes()


class MeasuredSteps(Contribution):
    """Replays the `pieces_of` an update. Its values must be read in order."""

    is_weighted = True

    def __init__(self, pieces: Iterable[Int32s], length: int, norm: float | None) -> None:
        self.length = length
        self.norm = norm
        self._pieces = iter(pieces)
        self._unread: Int32s = np.zeros(0, np.int32)
        self._position = 0

    def values(self, start: int, stop: int) -> Int32s:
        assert start == self._position, "the pieces can be read only once"
        values = np.empty(min(stop, self.length) - start, np.int32)
        filled = 0
        while filled < values.size:
            if not self._unread.size:
                self._unread = next(self._pieces)
            taken, self._unread = np.split(self._unread, [values.size - filled])
            values[filled : filled + taken.size] = taken
            filled += taken.size
        self._position += values.size
        return values


def pieces_of(contribution: Contribution) -> Iterator[Int32s]:
    """A member's final weighted steps, `BLOCK_VALUES` at a time. Raises `RuleError`."""
    assert contribution.is_weighted, "a peak bounds a sum only if the reducers apply no weight"
    for start in range(0, contribution.length, BLOCK_VALUES):
        yield contribution.values(start, start + BLOCK_VALUES)
    contribution.finish()


def _group_spans(parameters: Iterable[tuple[int, int]], leaf: int) -> list[tuple[int, int]]:
    """Each group's leaves [start, stop). Groups grow to fit into a measure, and any beyond that are left out."""
    tensors = [(-(-start // leaf), stop // leaf) for start, stop in parameters]
    leaves = sum(max(0, stop - start) for start, stop in tensors)
    size = max(GROUP_LEAVES, -(-2 * leaves // GROUPS_MAX))
    spans = [(at, min(at + size, stop)) for start, stop in tensors for at in range(start, stop, size)]
    return spans[:GROUPS_MAX]
