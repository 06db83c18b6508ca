"""The messages between the two members of a linkage, each signed by its sender and encrypted for its receiver.

Both members only fetch. A relay can make up a request or a refusal, so a request changes nothing, and a refusal means
only that there is no answer yet.
"""

from collections.abc import Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import ClassVar, Final

from node.analytics.linkage.messages import IDS_MAX, MESSAGE_BYTES_MAX
from node.app.consent.entries import pins
from node.app.consent.lifecycle.store import JournalFile
from node.base.codec import DecodeError, decode, encode
from node.base.crypto import SealError, digest, open_sealed_with_any, seal, verify
from node.base.ports import BulkRefused, Entropy, StateReader
from node.base.types import Digest, OrgId, PublicKey
from node.edge.storage import MemberKeys
from node.engine.exchange import Fetcher
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.linkages import Terms

NONCE_BYTES: Final = 32
OVERHEAD_BYTES_MAX: Final = 1_024
"""A signature with the encryption's overhead, and a whole status."""
UNAVAILABLE: Final = "this member has no such message of a linkage now"
"""All that a peer is told, apart from the gate's refusals."""


@dataclass(frozen=True, slots=True)
class StatusRequest:
    """Asks for the other member's `Status`."""

    TAG: ClassVar[str] = "LinkageStatusRequest"
    linkage: Digest
    challenge: Digest
    """Random, so that nobody can replay an earlier status."""


@dataclass(frozen=True, slots=True)
class MessageRequest:
    """Asks for a message of the other member's worker."""

    TAG: ClassVar[str] = "LinkageMessageRequest"
    linkage: Digest
    attempt: Digest
    """The digest of both nonces and both sizes."""
    position: int
    """Counts the sender's messages from 0."""


Request = StatusRequest | MessageRequest


@dataclass(frozen=True, slots=True)
class Status:
    """How far a member is. Apart from the size of its list, nothing in it depends on rows."""

    ids: int | None = None
    """The size of its list; None if it cannot run the linkage now."""
    quota_left: int = 0
    """How many more of the other member's ids it accepts."""
    nonce: bytes = b""
    """Set while it has loaded its ids for an attempt."""
    peer_nonce: bytes = b""
    """The other member's nonce that it accepts for this attempt."""
    completed: Digest | None = None
    """The attempt whose result it has committed, or has stored and can still use."""
    is_committed: bool = False
    """Whether that result is final."""

    @property
    def is_valid(self) -> bool:
        """Whether a correct member could have sent it."""
        has_size = self.ids is None or 1 <= self.ids <= IDS_MAX
        has_nonces = {len(self.nonce), len(self.peer_nonce)} <= {0, NONCE_BYTES}
        has_result = self.completed is not None or not self.is_committed
        return has_size and has_nonces and has_result and self.quota_left >= 0


@dataclass(frozen=True, slots=True)
class _Signed:
    body: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class Endpoint:
    """What this member needs for all its channels."""

    org: OrgId
    chain: Digest
    keys: MemberKeys
    state: StateReader
    journal: JournalFile
    data_key_of: Callable[[OrgId], PublicKey | None]
    """Returns only pinned keys."""
    fetcher: Fetcher
    entropy: Entropy


class Channel:
    """This member's end of one linkage. Members that have approved different terms accept nothing from each other."""

    def __init__(self, endpoint: Endpoint, id_: Digest, terms: Terms) -> None:
        self.id = id_
        self.peer = terms.peer_of(endpoint.org)
        self._endpoint = endpoint
        self._context = digest("lepton/linkage/terms", endpoint.chain, id_, encode(terms))

    def nonce(self) -> bytes:
        """A new random value."""
        return self._endpoint.entropy.bytes(NONCE_BYTES)

    def attempt_of(self, proposer: Status, partner: Status) -> Digest:
        """Identifies the attempt that these two have agreed on."""
        sizes = (encode(status.ids or 0) for status in (proposer, partner))
        return Digest(digest("lepton/linkage/attempt", self._context, proposer.nonce, partner.nonce, *sizes))

    def response(self, request: Request, body: bytes) -> bytes:
        """Sign and encrypt the response to a request. Raises `BulkRefused`."""
        own = self._endpoint
        card = membership.card_of(view(own.state, membership.NAME), own.org)
        signer = None if card is None else own.keys.signer(card.body.node_key)
        data_key = own.data_key_of(self.peer)
        if signer is None or data_key is None:
            raise BulkRefused(UNAVAILABLE)
        header = self._header(own.org, request)
        signed = _Signed(body, signer.sign(_statement(header, body)))
        try:
            return seal(data_key, encode(signed), header)
        except SealError as error:
            raise BulkRefused(UNAVAILABLE) from error

    async def status(self) -> Status | None:
        """The peer's status at some time during this call; None if no valid one arrives."""
        body = await self._fetch(StatusRequest(self.id, Digest(self.nonce())), OVERHEAD_BYTES_MAX)
        if body is None:
            return None
        try:
            status = decode(Status, body)
        except DecodeError:
            return None
        return status if status.is_valid else None

    async def message(self, attempt: Digest, position: int) -> bytes | None:
        """The peer's message at this position; None if it has not arrived."""
        return await self._fetch(MessageRequest(self.id, attempt, position), MESSAGE_BYTES_MAX + OVERHEAD_BYTES_MAX)

    async def _fetch(self, request: Request, bytes_max: int) -> bytes | None:
        async with aclosing(self._endpoint.fetcher.answers([self.peer], request, bytes_max)) as answers:
            async for _, response in answers:
                if (body := self._verified(request, response)) is not None:
                    return body
        return None

    def _verified(self, request: Request, response: bytes) -> bytes | None:
        header = self._header(self.peer, request)
        try:
            signed = decode(_Signed, open_sealed_with_any(self._endpoint.keys.data, response, header))
        except SealError, DecodeError:
            return None
        node_key = next(pins.node_keys(self._endpoint.journal.read(), self.peer), None)
        if node_key is None or not verify(node_key, _statement(header, signed.body), signed.signature):
            return None
        return signed.body

    def _header(self, sender: OrgId, request: Request) -> bytes:
        return digest("lepton/linkage/header", self._context, sender.encode(), request.TAG.encode(), encode(request))


def _statement(header: bytes, body: bytes) -> bytes:
    return digest("lepton/linkage/message", header, body)
