"""The requests for shares, and the `exchange.Piece`s that verify the responses against the ledger.

No request names a holder or a seed. The server derives both from the caller's identity and the ledger.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import ClassVar

from node.base.codec import DecodeError, decode
from node.base.ports import BadChunk, PeerRefused
from node.base.types import Digest, OrgId
from node.core.averaging.sum.shares import DealtShares, RevealedShares, SecureRound, SeedRecovery, verify_dealt
from node.engine.training.threads import to_thread_if_large

DEALT_BYTES_MAX = 8 << 10
REVEALED_BYTES_MAX = 1 << 20
"""The size limits of the responses. Each is about twice the largest size for 64 participants."""
REVEALED_BYTE_COST = 16
"""Shares have many small proofs, so a byte of them counts as this many bytes of an update."""


@dataclass(frozen=True, slots=True)
class SharesRequest:
    """The caller's shares of the serving member's seeds. One chunk: `DealtShares`."""

    TAG: ClassVar[str] = "SharesRequest"
    job: Digest
    training_round: int


@dataclass(frozen=True, slots=True)
class RevealRequest:
    """The serving member's shares of the seeds that unmask the round's sum. One chunk: `Revealed`."""

    TAG: ClassVar[str] = "RevealRequest"
    job: Digest
    training_round: int


@dataclass(frozen=True, slots=True)
class Revealed:
    """What a holder reveals, for each contributor whose shares it has."""

    dealers: tuple[RevealedShares, ...]


@dataclass(slots=True)
class SharesPiece:
    """A holder's shares from one dealer."""

    round: SecureRound
    dealer: OrgId
    holder: OrgId
    root: Digest
    dealt: DealtShares | None = None

    @property
    def missing(self) -> Sequence[int]:
        return (0,)

    def request(self, start: int, stop: int) -> SharesRequest:
        return SharesRequest(self.round.job, self.round.training_round)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        dealt = _decode(DealtShares, message, DEALT_BYTES_MAX)
        verify_dealt(self.round, self.dealer, self.holder, self.root, dealt)
        self.dealt = dealt
        return True


@dataclass(frozen=True, slots=True)
class RevealPiece:
    """The shares that one holder reveals. They go into `recovery` as they arrive."""

    round: SecureRound
    holder: OrgId
    recovery: SeedRecovery
    on_added: Callable[[], None]

    @property
    def missing(self) -> Sequence[int]:
        return (0,)

    def request(self, start: int, stop: int) -> RevealRequest:
        return RevealRequest(self.round.job, self.round.training_round)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        dealers = await to_thread_if_large(REVEALED_BYTE_COST * len(message), self._add, message)
        self.on_added()
        if not dealers.issuperset(self.recovery.lacking):
            raise PeerRefused(f"{self.holder} does not have the shares of every contributor")
        return True

    def _add(self, message: bytes | memoryview) -> set[OrgId]:
        revealed = _decode(Revealed, message, REVEALED_BYTES_MAX)
        for shares in revealed.dealers:
            self.recovery.add(self.holder, shares)
        return {shares.dealer for shares in revealed.dealers}


def _decode[T](kind: type[T], message: bytes | memoryview, bytes_max: int) -> T:
    if len(message) > bytes_max:
        raise BadChunk(f"the shares have {len(message)} bytes; the limit is {bytes_max}")
    try:
        return decode(kind, bytes(message))
    except DecodeError as error:
        raise BadChunk(f"malformed shares: {error}") from error
