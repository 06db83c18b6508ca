"""The payloads and records that only exact jobs and queries use."""

import enum
from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.training.types import Approval

EXACT_SINCE = 3
"""The protocol version that introduced exact jobs."""
CHAINED_SINCE = 4
"""The protocol version from which an exact job may chain its sums."""
SIGNED_KEYS_SINCE = 5
"""The protocol version from which the owners of a new query sign their job keys, and chain their sums."""
CHAINED_SUMS_MAX = 32
"""The most sums between two checkpoints."""
OPEN_QUERIES_MAX = 16
"""How many queries one analyst can have open."""
QUERY_WAIT_MS = 600_000
"""Any participant may end a query that has waited this long for its approvals, or in one round."""


class Ending(enum.IntEnum):
    """What the last state of an exact job holds."""

    FINAL = 1
    WITHHELD = 2
    """The disclosure rule that stopped the job, instead of a result."""


@dataclass(frozen=True, slots=True)
class Finish:
    """`finish`: like `have`, for a state with which an exact job ends."""

    job: Digest
    training_round: int
    model: Digest
    ending: Ending


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """`checkpoint` and `checkpoint-withheld`: the result of a round of chained sums."""

    job: Digest
    training_round: int
    model: Digest
    sums: int
    """The number of sums since the job began."""
    transcript: Digest
    """A salted hash of the round's states and totals."""
    is_final: bool
    """Whether the job ends with this state."""


@dataclass(frozen=True, slots=True)
class EndQuery:
    """`end-query`: the analyst cancels an open query, or a participant ends one that has waited `QUERY_WAIT_MS`."""

    job: Digest


@dataclass(frozen=True, slots=True)
class Finished:
    """The members that have reported `ending` in the closing round."""

    ending: Ending
    orgs: tuple[OrgId, ...]


@dataclass(frozen=True, slots=True)
class Stopping:
    """The proposer has stopped an exact job, which its members should `finish` in this round or as soon as they can."""

    training_round: int


@dataclass(frozen=True, slots=True)
class QueryApprovals:
    """The approvals that a query accepts: the data with which the owners approved its study."""

    approvals: tuple[Approval, ...]


@dataclass(frozen=True, slots=True)
class OpenQuery:
    """A query that has not ended."""

    job: Digest
    study: Digest


@dataclass(frozen=True, slots=True)
class OpenQueries:
    """One analyst's open queries, oldest first."""

    queries: tuple[OpenQuery, ...]
