"""Who sums which leaves, who may fetch them, and who holds the sums.

In a robust job, `TrainingRound.ranges` has one entry per signer, so several entries cover the same leaves. They have no
backup reducer: `second` equals `reducer`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.training.aggregation import Aggregation
from node.ledger.contracts.training.types import LeafRange, Phase, TrainingRound
from node.ledger.contracts.training.weights import map_ranges


@dataclass(frozen=True, slots=True)
class RangeSum:
    """The sum of the leaves [start, stop), once the contributors are final."""

    start: int
    stop: int
    root: Digest | None
    """None while the backup reducer recomputes it."""
    holders: tuple[OrgId, ...]
    """The members that have the sum or can recompute it: its signers, then the backup reducer."""


def plan_ranges(leaves: int, candidates: Sequence[OrgId], aggregation: Aggregation) -> tuple[LeafRange, ...]:
    """The ranges with which `REDUCING` begins. In a robust job, f + 1 consecutive candidates sign each."""
    ranges = map_ranges(leaves, candidates)
    if not aggregation.is_robust:
        return ranges
    ring = (*candidates, *candidates)
    return tuple(
        LeafRange(range_.start, range_.stop, signer, signer, None)
        for at, range_ in enumerate(ranges)
        if range_.start < range_.stop
        for signer in ring[at : at + min(aggregation.max_byzantine + 1, len(candidates))]
    )


def may_relieve(record: TrainingRound, aggregation: Aggregation, minimum: int) -> bool:
    """Whether a reducer that cannot fetch its leaves may pass its ranges on and remain a contributor.

    A secure job needs `minimum` reducers: see `with_share_holders`. A robust job adds signers instead.
    """
    if aggregation.secure:
        return len({range_.reducer for range_ in record.ranges}) > minimum
    return not aggregation.is_robust


def with_share_holders(ranges: Sequence[LeafRange], candidates: Sequence[OrgId], minimum: int) -> tuple[LeafRange, ...]:
    """Add empty ranges until `minimum` candidates are reducers.

    In a secure job, `reduced` also confirms that the reducer has stored its shares from every candidate. With `minimum`
    reducers, each contributor has `minimum` - 1 other holders, who can unmask the sum without it.
    """
    reducers = {range_.reducer for range_ in ranges}
    spare = [range_ for range_ in map_ranges(0, candidates) if range_.reducer not in reducers]
    return (*ranges, *spare[: max(0, minimum - len(reducers))])


def by_span(ranges: Sequence[LeafRange]) -> dict[tuple[int, int], list[LeafRange]]:
    """The non-empty entries, grouped by (start, stop)."""
    spans: dict[tuple[int, int], list[LeafRange]] = {}
    for range_ in ranges:
        if range_.start < range_.stop:
            spans.setdefault((range_.start, range_.stop), []).append(range_)
    return spans


def sums_of(record: TrainingRound) -> tuple[RangeSum, ...]:
    """The sums that make up the round's result, in order and each once. Empty until the contributors are final."""
    if record.phase not in (Phase.CLOSING, Phase.CLOSED):
        return ()
    return tuple(
        RangeSum(start, stop, entries[0].root, _holders(entries))
        for (start, stop), entries in by_span(record.ranges).items()
    )


def _holders(entries: Sequence[LeafRange]) -> tuple[OrgId, ...]:
    return tuple(dict.fromkeys(org for entry in entries for org in (entry.reducer, entry.second)))


def why_not_leaves(
    record: TrainingRound, owner: OrgId, peer: OrgId, start: int, stop: int, *, is_sum_lost: bool
) -> str | None:
    """Why `peer` may not fetch the leaves [start, stop) of the update of `owner`; None if it may.

    `is_sum_lost` is whether the owner itself has failed to fetch the sum of these leaves.
    """
    if owner not in record.candidates:
        return f"{owner} has no update of {owner} to serve in this round"
    if record.phase not in (Phase.REDUCING, Phase.CLOSING):
        return f"updates of round {record.training_round} are not being exchanged now"
    for range_ in record.ranges:
        if (range_.start, range_.stop) != (start, stop):
            continue
        # The backup keeps a copy of the reducer's own leaves. It needs the others' only to recompute a lost sum.
        if peer == range_.reducer or (peer == range_.second and range_.reducer == owner):
            return None
        if peer == range_.second and record.phase is Phase.CLOSING:
            # Don't trust the backup's claim that the reducer is gone: it would see another range of every update.
            if is_sum_lost:
                return None
            return f"{owner} has not failed to fetch the sum from {range_.reducer}, so no backup is needed"
    return f"{peer} is neither the reducer nor the active backup reducer of this range"
