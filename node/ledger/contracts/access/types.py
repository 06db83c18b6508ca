"""The payloads and records of the access contract."""

import enum
from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.access.terms import GrantTerms
from node.ledger.contracts.agreements import Operation

WORDS_CHARACTERS_MAX = 1_000
OPEN_MAX = 64
"""Maximum number of pending and granted requests per member and data set."""


class State(enum.IntEnum):
    """The state of a request. Only `WAITING` and `GRANTED` can still change."""

    WAITING = 1
    GRANTED = 2
    REFUSED = 3
    REVOKED = 4
    CANCELLED = 5


@dataclass(frozen=True, slots=True)
class Ask:
    """`request`: request access to a data set. The request's id is the transaction's id."""

    data: str
    """`owner/name`."""
    purpose: str
    """If an agreement is named, this must equal one of its purposes."""
    operation: Operation
    agreement: Digest | None
    words: str
    """A message to the owner."""

    @property
    def operations(self) -> tuple[Operation, ...]:
        """All that it asks for."""
        return (self.operation,)


@dataclass(frozen=True, slots=True)
class AskSeveral(Ask):
    """`request-several`: one request for several operations, of which `operation` is the widest."""

    also: tuple[Operation, ...]
    is_exact: bool = False
    """A rule must not add training. Only members can search for an agreement that covers it, so they say so here."""

    @property
    def operations(self) -> tuple[Operation, ...]:
        """All that it asks for, in the order of `widest_first`."""
        return (self.operation, *self.also)


@dataclass(frozen=True, slots=True)
class Grant:
    """`grant`: the owner grants a pending request."""

    request: Digest


@dataclass(frozen=True, slots=True)
class GrantOnTerms(Grant):
    """`grant-terms`: the owner grants a pending request on other terms than the request's."""

    granted: GrantTerms


@dataclass(frozen=True, slots=True)
class GrantAgreed:
    """`grant-agreed`: the owner grants a recipient what an agreement lists. The grant's id is the transaction's id."""

    data: str
    recipient: OrgId
    purpose: str
    granted: GrantTerms
    """The agreement, its operations, and the columns."""


@dataclass(frozen=True, slots=True)
class Availability:
    """`close`: the owner has removed all versions of a data set. `reopen`: it has restored one."""

    data: str
    version: int
    """The latest registered one, so that a delayed call cannot affect a later version."""


@dataclass(frozen=True, slots=True)
class Refuse:
    """`refuse`: the owner refuses a pending request."""

    request: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Revoke:
    """`revoke`: the owner revokes a grant. What the recipient already received cannot be taken back."""

    request: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Cancel:
    """`cancel`: the requester cancels its request, pending or granted."""

    request: Digest


@dataclass(frozen=True, slots=True)
class Seal:
    """`seal`: the owner's daemon has encrypted a version's key for the recipient."""

    basis: Digest
    version: int
    envelope: Digest
    """The digest of the envelope with the encrypted key. The envelope itself is sent between the members only."""


@dataclass(frozen=True, slots=True)
class Fetch:
    """`fetch`: the recipient is about to receive a version. The fetch's id is the transaction's digest."""

    basis: Digest
    """The id of a granted request or of a `sharing.authorize` transaction."""
    version: int


@dataclass(frozen=True, slots=True)
class Request:
    """A request and its current state."""

    data: str
    requester: OrgId
    purpose: str
    operation: Operation
    agreement: Digest | None
    words: str
    asked_ms: int
    state: State
    changed_ms: int
    why: str
    """The reason for the last change, by the owner or its contract; may be empty."""
    rule_line: int
    """The line of the owner's contract that decided; 0 if a person or the contract's default did."""


@dataclass(frozen=True, slots=True)
class Sealed:
    """Records that a version's key was encrypted for the recipient of a grant."""

    envelope: Digest
    time_ms: int


@dataclass(frozen=True, slots=True)
class Fetched:
    """A recorded fetch, which entitles the recipient to the chunks while its grant is valid."""

    basis: Digest
    version: int
    recipient: OrgId
    data: str
    time_ms: int


@dataclass(frozen=True, slots=True)
class Counts:
    """Total numbers of grants and fetches of a data set."""

    grants: int = 0
    fetches: int = 0


@dataclass(frozen=True, slots=True)
class Basis:
    """A grant of access to data: a request, or a `sharing.authorize` transaction.

    It has what was asked for, and never changes. `GrantTerms` has what was granted.
    """

    id: Digest
    data: str
    recipient: OrgId
    operation: Operation | None
    """The widest one of a request; None for an `authorize`, which permits all."""
    purpose: str
    agreement: Digest | None


@dataclass(frozen=True, slots=True)
class AccessEvent:
    """The body of every event: requested, granted, refused, revoked, cancelled, sealed, fetched."""

    basis: Digest
    data: str
    recipient: OrgId
    version: int
    """0 if the event does not concern a version."""
    words: str
    rule_line: int
