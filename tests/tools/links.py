"""Members that exchange data in memory: each has the real server and fetcher, on links that a test may cut."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, ClassVar

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.base.ports import BadChunk, BulkRefused, Clock, LinkError, PeerRefused
from node.base.types import OrgId, PublicKey
from node.edge.telemetry import SystemClock
from node.engine.exchange import Chunks, Fetcher, Served, Server


@dataclass(frozen=True, slots=True)
class PartsRequest:
    """Some parts of a text."""

    TAG: ClassVar[str] = "PartsRequest"
    start: int
    stop: int


@dataclass
class Archive:
    """A text in parts, given as long as `refusal` is None."""

    parts: list[bytes]
    refusal: str | None = None
    left: list[int] = field(default_factory=list)
    """The parts that left."""

    def served(self) -> Iterator[Served[PartsRequest]]:
        """What others may ask for."""
        yield Served(PartsRequest, lambda asker, asked: self.refusal, self._parts)

    async def _parts(self, asker: OrgId, asked: PartsRequest) -> Chunks:
        if not 0 <= asked.start < asked.stop <= len(self.parts):
            raise BulkRefused("no such part")
        for index in range(asked.start, asked.stop):
            yield self.parts[index]
            self.left.append(index)


class Text:
    """The parts of a text as they come; implements `Piece`."""

    def __init__(self, *parts: bytes) -> None:
        self.wanted = parts
        self.come: dict[int, bytes] = {}

    @property
    def missing(self) -> list[int]:
        """See `Piece`."""
        return [index for index in range(len(self.wanted)) if index not in self.come]

    def request(self, start: int, stop: int) -> PartsRequest:
        """See `Piece`."""
        return PartsRequest(start, stop)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        """See `Piece`."""
        if message != self.wanted[index]:
            raise BadChunk("another text")
        self.come[index] = bytes(message)
        return True


class Links:
    """The network between the members."""

    def __init__(self, *orgs: str, clock: Clock | None = None) -> None:
        self.asked: list[tuple[OrgId, OrgId]] = []
        """(asker, asked) of each request, also of relays."""
        self.cut: set[tuple[OrgId, OrgId]] = set()
        """Pairs without a direct link."""
        self.tamper: Callable[[OrgId, OrgId, bytes], bytes] = lambda sender, receiver, message: message
        self.members = {OrgId(org): LinkedMember(self, OrgId(org), clock or SystemClock()) for org in orgs}

    def __getitem__(self, org: str) -> LinkedMember:
        return self.members[OrgId(org)]


class LinkedMember:
    """One member's end; implements the port `Transport`."""

    def __init__(self, links: Links, org: OrgId, clock: Clock) -> None:
        self.org = org
        self.faults: list[tuple[OrgId, str]] = []
        """Whom this member blamed, and for what."""
        self._links = links
        self._key = X25519PrivateKey.generate()
        self.server = Server(org, self, lambda other: links.members[other].data_key if other in links.members else None)
        self.fetcher = Fetcher(
            org,
            self,
            clock,
            lambda: (self._key.private_bytes_raw(),),
            lambda peer, why: self.faults.append((peer, why)),
        )

    @property
    def data_key(self) -> PublicKey:
        """The key to which others seal."""
        return PublicKey(self._key.public_key().public_bytes_raw())

    def serve(self, served: Iterable[Served[Any]]) -> None:
        """Answer these requests."""
        self.server.register(served)

    def send(self, peer: OrgId, message: bytes) -> None:
        """See `Transport`. Nothing here needs messages."""

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        """See `Transport`."""

    def connected(self) -> frozenset[OrgId]:
        """See `Transport`."""
        return frozenset(org for org in self._links.members if org != self.org and not self._is_cut(org))

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """See `Transport`."""
        if self._is_cut(peer):
            raise LinkError(f"{peer} cannot be reached")
        self._links.asked.append((self.org, peer))
        try:
            async for message in self._links.members[peer].server.serve(self.org, request):
                yield self._links.tamper(peer, self.org, bytes(message))
        except BulkRefused as refusal:
            raise PeerRefused(f"{peer} refused: {refusal}") from refusal

    def _is_cut(self, peer: OrgId) -> bool:
        return bool({(self.org, peer), (peer, self.org)} & self._links.cut)
