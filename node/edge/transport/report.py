"""Counts and logs what happens on links: refusals, disconnections, traffic."""

import enum
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from node.base.ports import LinkError
from node.base.types import OrgId
from node.edge.transport.errors import NoCommonVersion, PeerTooSlow, ProtocolViolation
from node.edge.transport.limits import HANDSHAKES_LOGGED_PER_S, REFUSALS_LOGGED_AT_ONCE, REFUSALS_LOGGED_PER_S
from node.edge.transport.rate_limiter import RateLimiter
from node.edge.transport.stats import Flow, PeerStats

log = structlog.get_logger("node.edge.transport")


class Purpose(enum.Enum):
    """What a connection is for. The value is the name of the gRPC method."""

    CONTROL = "Control"
    BULK = "Bulk"


class RefusalKind(enum.Enum):
    """Why a connection was refused or closed."""

    HANDSHAKE = "handshake"
    """A connection made no call: it had no certificate, an unknown one, or no TLS at all. gRPC prints the reason
    itself, and only reports to us that a handshake began.
    """
    NO_CLAIM = "no-claim"
    """The call does not identify its organisation."""
    NOT_A_MEMBER = "not-a-member"
    WRONG_CERTIFICATE = "wrong-certificate"
    """The certificate is not that of the organisation that the caller claims to be."""
    WRONG_CHAIN = "wrong-chain"
    WRONG_VERSION = "wrong-version"
    BROKE_PROTOCOL = "broke-protocol"
    """A member violated the protocol."""
    CUT_OFF = "cut-off"
    """A member is disconnected for a while, because it misbehaved."""
    TOO_SLOW = "too-slow"
    """A member receives more slowly than we must send."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A refused or closed connection."""

    kind: RefusalKind
    claimed: OrgId | None
    """The organisation that the caller claims to be."""
    holder: OrgId | None
    """The organisation to which the caller's certificate belongs, according to the ledger."""
    reason: str


@dataclass(frozen=True, slots=True)
class Traffic:
    """The bytes exchanged with one peer since the start, without the overhead of HTTP/2 and TLS."""

    control_sent: int = 0
    control_received: int = 0
    bulk_sent: int = 0
    bulk_received: int = 0


OnRefused = Callable[[Refusal], None]


class RefusalReport:
    """Counts and logs refusals, and keeps the measurements of each peer."""

    def __init__(self, own: OrgId, on_refused: OnRefused | None) -> None:
        """`on_refused` is called after each refusal."""
        self.refused: Counter[RefusalKind] = Counter()
        self._log = log.bind(org=own)
        self._on_refused = on_refused
        self._logged = {
            kind: RateLimiter(REFUSALS_LOGGED_PER_S, REFUSALS_LOGGED_AT_ONCE, time.monotonic) for kind in RefusalKind
        }
        self._logged[RefusalKind.HANDSHAKE] = RateLimiter(HANDSHAKES_LOGGED_PER_S, 1, time.monotonic)
        self._suppressed: Counter[RefusalKind] = Counter()
        self._peers: dict[OrgId, PeerStats] = {}

    def refuse(self, refusal: Refusal) -> None:
        """Count and log a refusal."""
        self.refused[refusal.kind] += 1
        if refusal.holder is not None:
            # Count only by authenticated organisation, since a caller can claim any number of names.
            self.of(refusal.holder).refused[refusal.kind.value] += 1
        self._log_refusal(refusal)
        if self._on_refused is not None:
            self._on_refused(refusal)

    def _log_refusal(self, refusal: Refusal) -> None:
        if not self._logged[refusal.kind].allows():
            self._suppressed[refusal.kind] += 1
            return
        emit = self._log.info if refusal.kind is RefusalKind.HANDSHAKE else self._log.warning
        emit(
            "refused",
            kind=refusal.kind.value,
            claimed=refusal.claimed,
            holder=refusal.holder,
            reason=refusal.reason,
            left_out=self._suppressed.pop(refusal.kind, 0),
        )

    def link(self, peer: OrgId, purpose: Purpose, up: bool) -> None:
        """Log that a link came up or went down."""
        if purpose is Purpose.CONTROL:
            peer_stats = self.of(peer)
            peer_stats.changed_s = time.monotonic()
            peer_stats.failure = None if up else peer_stats.failure
        self._log.info("link up" if up else "link down", peer=peer, purpose=purpose.value.lower())

    def ended(self, peer: OrgId, purpose: Purpose, reason: LinkError) -> None:
        """Log why a stream ended or could not be opened. If it was the peer's fault, count it as a refusal."""
        if isinstance(reason, ProtocolViolation):
            self.refuse(Refusal(RefusalKind.BROKE_PROTOCOL, peer, peer, str(reason)))
        elif isinstance(reason, NoCommonVersion):
            self.refuse(Refusal(RefusalKind.WRONG_VERSION, peer, peer, str(reason)))
        elif isinstance(reason, PeerTooSlow):
            self.refuse(Refusal(RefusalKind.TOO_SLOW, peer, peer, str(reason)))
        else:
            self._log.debug("stream ended", peer=peer, purpose=purpose.value.lower(), reason=str(reason))
        if purpose is Purpose.CONTROL:
            self.of(peer).failure = str(reason)

    def failed(self, what: str, error: BaseException) -> None:
        """Log an internal error with its traceback."""
        self._log.error(what, exc_info=error)

    def flow(self, peer: OrgId, purpose: Purpose) -> Flow:
        """The counter for the traffic of a peer's links for one purpose."""
        peer_stats = self.of(peer)
        return peer_stats.control if purpose is Purpose.CONTROL else peer_stats.bulk

    def of(self, peer: OrgId) -> PeerStats:
        """The measurements for a peer."""
        peer_stats = self._peers.get(peer)
        if peer_stats is None:
            peer_stats = self._peers[peer] = PeerStats()
        return peer_stats

    def traffic(self, peer: OrgId) -> Traffic:
        """The bytes exchanged with the peer."""
        peer_stats = self.of(peer)
        return Traffic(
            control_sent=peer_stats.control.sent,
            control_received=peer_stats.control.received,
            bulk_sent=peer_stats.bulk.sent,
            bulk_received=peer_stats.bulk.received,
        )


def wall_ms() -> int:
    """Wall-clock time in milliseconds, as sent in frames."""
    return time.time_ns() // 1_000_000
