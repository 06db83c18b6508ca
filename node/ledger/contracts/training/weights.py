"""FedAvg weights, and the assignment of ranges to reducers for butterfly all-reduce. Integer arithmetic only."""

from collections.abc import Sequence

from node.base.types import OrgId
from node.ledger.contracts.training.types import LeafRange

WEIGHT_SUM_MAX = (1 << 9) - 1
"""With this limit, weighted sums of 22-bit values fit into int32, whatever the order of addition."""


def weights_of(rows: Sequence[int], cap_permille: int) -> tuple[int, ...]:
    """A weight of at least 1 for each member, proportional to its rows, with no share above cap / (1000 n).

    `rows` has at most `WEIGHT_SUM_MAX // 2` positive numbers; `cap_permille` is at least 1000. Any excess is
    redistributed among the other members in proportion to their rows. The sum is at most `WEIGHT_SUM_MAX`.
    """
    count = len(rows)
    budget = WEIGHT_SUM_MAX - count  # reserve 1 per member, so that no weight rounds to zero
    share_max = max(0, (budget + count) * cap_permille // (1000 * count) - 1)
    shares: dict[int, int] = {}
    # Members above the cap get the cap, and the rest is divided again among the others.
    while True:
        uncapped = [at for at in range(count) if at not in shares]
        remaining = budget - sum(shares.values())
        total = sum(rows[at] for at in uncapped)
        over = [at for at in uncapped if remaining * rows[at] > share_max * total]
        if not over:
            break
        for at in over:
            shares[at] = share_max
        if len(shares) == count:
            break
    for at in uncapped:
        shares.setdefault(at, remaining * rows[at] // total)
    weights = [1 + shares[at] for at in range(count)]
    return _under_cap(weights, cap_permille)


def _under_cap(weights: list[int], cap_permille: int) -> tuple[int, ...]:
    """Reduce weights whose share is slightly above the cap, because rounding down made the sum smaller.

    This terminates, because equal weights satisfy every cap of at least 1000.
    """
    count = len(weights)
    while True:
        total = sum(weights)
        over = [at for at in range(count) if weights[at] * 1000 * count > cap_permille * total]
        if not over:
            return tuple(weights)
        weights[max(over, key=lambda at: weights[at])] -= 1


def map_ranges(leaves: int, candidates: Sequence[OrgId]) -> tuple[LeafRange, ...]:
    """Split the leaves evenly among the candidates. Each range's backup reducer is the next candidate in order."""
    count = len(candidates)
    return tuple(
        LeafRange(
            start=leaves * at // count,
            stop=leaves * (at + 1) // count,
            reducer=org,
            second=candidates[(at + 1) % count],
            root=None,
        )
        for at, org in enumerate(candidates)
    )


def without(ranges: Sequence[LeafRange], dropped: OrgId, candidates: Sequence[OrgId]) -> tuple[LeafRange, ...]:
    """Reassign a dropped candidate's ranges to their backup reducers.

    `candidates` are the remaining ones, sorted. All sums must be reported again, because they lose a contributor.
    """
    moved = []
    for range_ in ranges:
        reducer = range_.second if range_.reducer == dropped else range_.reducer
        backup = range_.second
        if backup in (dropped, reducer):
            backup = _next_after(reducer, candidates)
        moved.append(LeafRange(range_.start, range_.stop, reducer, backup, None))
    return tuple(moved)


def relieve(
    ranges: Sequence[LeafRange], member: OrgId, others: Sequence[OrgId], candidates: Sequence[OrgId]
) -> tuple[LeafRange, ...]:
    """Reassign the ranges that `member` has not summed to one of `others`. Reported sums remain valid."""
    reducer = _next_after(member, others)
    backup = _next_after(reducer, candidates)
    return tuple(
        LeafRange(range_.start, range_.stop, reducer, backup, None)
        if range_.reducer == member and range_.root is None
        else range_
        for range_ in ranges
    )


def _next_after(org: OrgId, ring: Sequence[OrgId]) -> OrgId:
    return next((other for other in ring if other > org), ring[0])
