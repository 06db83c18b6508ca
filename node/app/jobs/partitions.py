"""Determines a member's partition in a job. A Flower app may select its rows by it, so it is fixed at the proposal."""

from collections.abc import Iterable

from node.base.types import OrgId


def proposed_participants(participants: Iterable[str], left_out: Iterable[str]) -> tuple[OrgId, ...]:
    """A job's participants as they were proposed, in the order of their partitions.

    An early start moves members from `participants` to `left_out`. Whoever else is left out remains a participant.
    """
    return tuple(map(OrgId, sorted({*participants, *left_out})))
