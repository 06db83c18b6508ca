"""FedAvg weights, and the assignment of ranges to reducers for butterfly all-reduce. Exact arithmetic only."""

from collections.abc import Sequence
from fractions import Fraction

from node.base.types import OrgId
from node.ledger.contracts.training.types import LeafRange

WEIGHT_SUM_MAX = (1 << 9) - 1
"""With this limit, weighted sums of 22-bit values fit into int32, whatever the order of addition."""
FINE_WEIGHTS_SINCE = 5
FINE_UNIT = 1 << 20
"""A fine weight counts these fractions of a whole one. So fine weights always sum to more than `WEIGHT_SUM_MAX`."""
FINE_WEIGHT_MIN = FINE_UNIT >> 8
"""Less than 1/100,000 of the sum. A smaller weight would leave its member's update too few bits."""
WHOLE_ERROR_MAX = Fraction(4, 1000)
"""Whole weights this accurate stay within 1% among any of the members, so they need no fine ones."""


def accurate_weights_of(rows: Sequence[int], cap_permille: int) -> tuple[int, ...]:
    """The whole weights of `weights_of` if they are accurate enough, or else fine ones."""
    whole = weights_of(rows, cap_permille)
    shares = stated_shares(rows, cap_permille)
    if weight_error(whole, shares) <= WHOLE_ERROR_MAX:
        return whole
    # Rounded up to whole weights, they must still sum to at most `WEIGHT_SUM_MAX`.
    budget = (WEIGHT_SUM_MAX - len(rows)) * FINE_UNIT
    return tuple(max(int(share * budget), FINE_WEIGHT_MIN) for share in shares)


def effective_weight(stored: Sequence[int], index: int) -> Fraction:
    """One of a job's whole or fine weights, in whole units."""
    unit = FINE_UNIT if sum(stored) > WEIGHT_SUM_MAX else 1
    return Fraction(stored[index], unit)


def stated_shares(rows: Sequence[int], cap_permille: int) -> tuple[Fraction, ...]:
    """Each member's exact share: by its rows, with any excess over cap / (1000 n) divided among the others."""
    share_max = Fraction(cap_permille, 1000 * len(rows))
    remaining = Fraction(1)
    total = sum(rows)
    for count in sorted(rows, reverse=True):
        if remaining * count <= share_max * total:
            break
        remaining -= share_max
        total -= count
    return tuple(min(remaining * count / total, share_max) for count in rows)


def weight_error(weights: Sequence[int], shares: Sequence[Fraction]) -> Fraction:
    """The largest relative difference between a member's share of the weights and its stated share."""
    total = sum(weights)
    return max(abs(Fraction(weight, total) / share - 1) for weight, share in zip(weights, shares, strict=True))


def weights_of(rows: Sequence[int], cap_permille: int) -> tuple[int, ...]:
    """A whole weight of at least 1 for each member, roughly by its rows, with no share above cap / (1000 n).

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
