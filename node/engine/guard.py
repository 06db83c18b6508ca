"""Rate-limits each peer's messages before they are decoded, and temporarily bans peers that misbehave.

- Each peer has a token bucket per message type, and long messages cost more tokens. The limits are far above what a
  correct member sends under full load. Peers resend important messages, so dropping one is safe.
- Each fault and each dropped message adds to the peer's score, which decays by `FORGIVEN_PER_S`. At `SCORE_MAX` the
  peer is banned for `CUT_FIRST_S`, doubling each time up to `CUT_MAX_S`.
- Faults that correct members can cause, such as clock skew or a late response, stay below the decay rate.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import get_args

from node.base.types import (
    BlocksRequest,
    BlocksResponse,
    BodiesRequest,
    BodiesResponse,
    CertifiedTip,
    OrgId,
    PeerMessage,
    PreparedBlock,
    Proposal,
    RoundChange,
    Statement,
    Tip,
    TipRequest,
    TrainingProgress,
    Transactions,
    Vote,
)


@dataclass(frozen=True, slots=True)
class Limit:
    """The rate limit of one kind of message."""

    per_s: int
    """The sustained rate, in tokens per second."""
    at_once: int
    """The burst size, in tokens."""
    bytes_each: int
    """A message costs one token, plus one per this many bytes."""


LIMITS: dict[type, Limit] = {
    # Decoding 2 MiB takes up to 250 ms, so at most about one such message per second is admitted. Block responses have
    # a higher limit, but are decoded only if they were requested.
    # Two votes per height and round, resent on reconnection.
    Vote: Limit(1_000, 2_000, 1 << 10),
    RoundChange: Limit(100, 400, 1 << 10),
    Proposal: Limit(400, 1_600, 4 << 10),
    PreparedBlock: Limit(200, 800, 8 << 10),
    # A single member may generate the whole network's load.
    Transactions: Limit(8_000, 16_000, 256),
    # One after each block, to a member that lacks some links.
    Tip: Limit(200, 800, 1 << 10),
    BlocksRequest: Limit(100, 400, 1 << 10),
    BlocksResponse: Limit(4_000, 16_000, 64 << 10),
    BodiesRequest: Limit(400, 1_600, 4 << 10),
    BodiesResponse: Limit(4_000, 16_000, 512),
    TrainingProgress: Limit(50, 200, 1 << 10),
    # One request and one response per second.
    TipRequest: Limit(20, 80, 1 << 10),
    CertifiedTip: Limit(20, 80, 16 << 10),
    # One for each prepare that contradicts a proposal.
    Statement: Limit(100, 400, 1 << 10),
}
"""Limits by message type. They apply per peer, so a flood exhausts only the sender's tokens."""
OTHER = Limit(20, 20, 1 << 10)
"""The limit for messages of unknown type, each of which is also a fault."""

SCORE_MAX = 50.0
FORGIVEN_PER_S = 1.0
BEYOND_LIMIT_SCORE = 0.02
"""The score per dropped message: a burst of 2,500 triggers a ban."""
BEYOND_LIMIT_BYTES = 16 << 10
"""A dropped message scores once more per this many bytes: about 20 of the largest trigger a ban."""
FAULT_SCORE = 1.0
PASSED_ON_SCORE = 0.1
"""The score for forwarding an invalid transaction. It is low because the peer may not be the author, and a key may have
changed since the peer checked it."""
BROKE_PROTOCOL_SCORE = 10.0
"""The score for a framing violation, which no race condition can explain."""
LINK_SCORE = 0.4
"""The score per new connection. A peer with a flaky network reconnects at most every two seconds."""
CUT_FIRST_S = 10
CUT_MAX_S = 3_600
CUTS_FORGIVEN_MS = 10 * CUT_MAX_S * 1_000
"""The ban duration resets after this long without a ban."""
PEERS_MAX = 1_024
"""How many peers are tracked. The oldest records are evicted first."""

_KINDS: tuple[type, ...] = get_args(PeerMessage)
_NAMES = (*(kind.__name__ for kind in _KINDS), "unknown")
_LIMITS = (*(LIMITS[kind] for kind in _KINDS), OTHER)
_BYTES_EACH = tuple(limit.bytes_each for limit in _LIMITS)
_UNKNOWN = len(_KINDS)
TRANSACTIONS = _KINDS.index(Transactions)
TIP = _KINDS.index(Tip)
BLOCKS = _KINDS.index(BlocksResponse)
BODIES = _KINDS.index(BodiesResponse)


@dataclass(frozen=True, slots=True)
class Cut:
    """A ban: disconnect the peer for `seconds` and drop its queued messages."""

    peer: OrgId
    seconds: int
    reason: str


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether a message is admitted, and any resulting ban."""

    admitted: bool
    cut: Cut | None


@dataclass(frozen=True, slots=True)
class Conduct:
    """A peer's misbehaviour statistics, for the operator."""

    dropped: dict[str, int]
    """Messages dropped by the rate limit, by type."""
    faults: int
    cuts: int
    last_reason: str


@dataclass(slots=True)
class _Record:
    # Buckets start empty with a refill time far in the past, so the first message refills them completely.
    left: list[int] = field(default_factory=lambda: [0] * len(_LIMITS))
    filled_ms: list[int] = field(default_factory=lambda: [-(1 << 50)] * len(_LIMITS))
    dropped: Counter[int] = field(default_factory=Counter)
    score: float = 0.0
    scored_ms: int = 0
    faults: int = 0
    cuts: int = 0
    """Recent bans, which determine the duration of the next one."""
    cuts_total: int = 0
    cut_until_ms: int = 0
    last_reason: str = ""


def kind_of(message: bytes) -> int:
    """The index of the message's type in `PeerMessage`; one past the last index if it is unknown."""
    return message[0] if message and message[0] < _UNKNOWN else _UNKNOWN


class Guard:
    """Tracks the rate limits and scores of peers, in at most `PEERS_MAX` fixed-size records."""

    def __init__(self) -> None:
        self._records: dict[OrgId, _Record] = {}

    def admits(self, peer: OrgId, message: bytes) -> bool:
        """Take tokens for the message if enough are left. If this returns False, call `evaluate`.

        This is the hot path, so it does not refill the bucket: reading the clock would double its cost.
        """
        record = self._records.get(peer) or self._new_record(peer)
        kind = message[0] if message and message[0] < _UNKNOWN else _UNKNOWN
        left = record.left[kind] - 1 - len(message) // _BYTES_EACH[kind]
        if left < 0:
            return False
        record.left[kind] = left
        return True

    def evaluate(self, peer: OrgId, message: bytes, now_ms: int) -> Verdict:
        """Refill the bucket and retry a message that `admits` rejected."""
        record, kind = self._records[peer], kind_of(message)
        refill = (now_ms - record.filled_ms[kind]) * _LIMITS[kind].per_s // 1000
        if refill > 0:
            record.left[kind] = min(_LIMITS[kind].at_once, record.left[kind] + refill)
            record.filled_ms[kind] = now_ms
        if self.admits(peer, message):
            return Verdict(True, None)
        record.dropped[kind] += 1
        reason = f"exceeded the rate limit for {_NAMES[kind]} messages"
        score = BEYOND_LIMIT_SCORE * (1 + len(message) / BEYOND_LIMIT_BYTES)
        return Verdict(False, self._penalise(peer, score, reason, now_ms))

    def fault(self, peer: OrgId, score: float, reason: str, now_ms: int) -> Cut | None:
        """Record a fault. Returns the ban if it triggers one."""
        record = self._records.get(peer) or self._new_record(peer)
        record.faults += 1
        return self._penalise(peer, score, reason, now_ms)

    def linked(self, peer: OrgId, now_ms: int) -> Cut | None:
        """Record a new connection, whose cost no rate limit covers. Returns the ban if it triggers one."""
        if peer not in self._records:
            self._new_record(peer)
        return self._penalise(peer, LINK_SCORE, "reconnects too often", now_ms, is_fault=False)

    def conduct(self, peer: OrgId) -> Conduct | None:
        """The peer's statistics; None if it has no faults or dropped messages."""
        record = self._records.get(peer)
        if record is None or not (record.dropped or record.faults):
            return None
        dropped = {_NAMES[kind]: count for kind, count in sorted(record.dropped.items())}
        return Conduct(dropped, record.faults, record.cuts_total, record.last_reason)

    def _penalise(self, peer: OrgId, score: float, reason: str, now_ms: int, *, is_fault: bool = True) -> Cut | None:
        record = self._records[peer]
        if record.cut_until_ms > now_ms:
            # Messages that were in flight when the ban started do not extend it.
            return None
        forgiven = (now_ms - record.scored_ms) * FORGIVEN_PER_S / 1000
        record.score = max(0.0, record.score - forgiven) + score
        record.scored_ms = now_ms
        # An ordinary reconnection must not be shown as the reason for earlier faults.
        if is_fault or record.score >= SCORE_MAX:
            record.last_reason = reason
        if record.score < SCORE_MAX:
            return None
        if now_ms - record.cut_until_ms > CUTS_FORGIVEN_MS:
            record.cuts = 0
        seconds = min(CUT_FIRST_S << min(record.cuts, 20), CUT_MAX_S)
        record.cuts += 1
        record.cuts_total += 1
        record.score = 0.0
        record.cut_until_ms = now_ms + seconds * 1_000
        return Cut(peer, seconds, reason)

    def _new_record(self, peer: OrgId) -> _Record:
        while len(self._records) >= PEERS_MAX:
            del self._records[next(iter(self._records))]
        record = _Record()
        self._records[peer] = record
        return record
