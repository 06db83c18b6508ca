"""Request types and their encoding on the bulk connection."""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import Any

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import OrgId

PIECE_BYTES = 2 << 20
"""Larger chunks are split into messages of this size; the last one may be shorter."""
WAIT_MS = 150
"""How long the server holds a request before refusing it: its ledger is often one block behind the client's."""
EARLY_WAIT_MS = 60_000
"""The maximum hold time, used by requests that are sent before the ledger permits the response."""

Chunks = AsyncGenerator[bytes | memoryview]


@dataclass(frozen=True, slots=True)
class Served[R]:
    """A request type that this member serves."""

    request: type[R]
    """A frozen dataclass that `node.base.codec` can encode, with a `TAG`: see `tag_of`."""
    why_not: Callable[[OrgId, R], str | None]
    """Returns the reason to refuse the peer, or None. Called before every chunk, and may raise `Deferred`."""
    answer: Callable[[OrgId, R], Chunks]
    """Yields the chunks, each valid until the next. Raises `BulkRefused` if this member doesn't have them (yet)."""


@dataclass(frozen=True, slots=True)
class Ask:
    """A request on the wire."""

    kind: str
    """The tag of the request's type."""
    body: bytes
    wait_ms: int = WAIT_MS
    """How long the server may hold the request while it cannot respond."""
    source: OrgId | None = None
    """Set in a request to a relay: the member to forward it to."""
    asker: OrgId | None = None
    """Set by a relay: the original requester, to which each response message is sealed."""


def tag_of(request_type: type[Any]) -> str:
    """The wire tag of a request type: its class variable `TAG`, which must never change once released.

    Raises `AttributeError` if the class has none.
    """
    tag: str = request_type.TAG
    return tag


def ask_for(request: Any, wait_ms: int = WAIT_MS) -> Ask:
    """Encode a request for the wire."""
    return Ask(tag_of(type(request)), encode(request), wait_ms)


def relay_info(asker: OrgId, source: OrgId, ask: Ask, count: int) -> bytes:
    """The encryption context of a relayed message: it binds requester, source, request and sequence number."""
    return digest(
        "lepton/relayed", asker.encode(), source.encode(), ask.kind.encode(), ask.body, count.to_bytes(8, "big")
    )
