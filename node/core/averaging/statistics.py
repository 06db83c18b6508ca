"""A member's input to round 0, and its commitment."""

from dataclasses import dataclass

from node.base.crypto import digest
from node.base.types import Digest


@dataclass(frozen=True, slots=True)
class SaltedStatistics:
    """A member's data statistics for round 0. The salt prevents brute-forcing them from the digest."""

    salt: bytes
    blob: bytes


def statistics_digest(statistics: SaltedStatistics) -> Digest:
    """The digest by which a member commits to its statistics on the ledger."""
    return Digest(digest("lepton/statistics", statistics.salt, statistics.blob))
