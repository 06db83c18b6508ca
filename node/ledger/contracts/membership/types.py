"""The payloads and records of the membership contract."""

import enum
from dataclasses import dataclass

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import Card, Digest, Height, OrgId, PublicKey, Signature


class State(enum.IntEnum):
    """The state of an organisation in the network."""

    CANDIDATE = 1
    """Admitted and catching up. It may connect and call methods of `membership`, but not vote."""
    MEMBER = 2
    SUSPENDED = 3
    """It may neither vote nor connect until a motion admits it again."""
    REMOVED = 4
    """It left or was removed. It may neither vote nor connect until a motion admits it again."""


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """An organisation's state. It decides which of its transactions are accepted."""

    state: State
    since: Height
    """The first height with this state."""
    tls_until_ms: int
    """When its TLS certificate expires. After that, it can only call methods of `membership`."""


@dataclass(frozen=True, slots=True)
class Certificates:
    """The TLS certificates (DER) of an organisation: the newest, and for a while the previous one."""

    current: bytes
    previous: bytes | None
    previous_until_ms: int
    """The block time until which the previous one is valid; 0 if there is none."""


@dataclass(frozen=True, slots=True)
class Admit:
    """The organisation of this card becomes a candidate."""

    card: Card


@dataclass(frozen=True, slots=True)
class Suspend:
    """The member leaves the set."""

    org: OrgId


@dataclass(frozen=True, slots=True)
class Remove:
    """The organisation leaves the network."""

    org: OrgId


@dataclass(frozen=True, slots=True)
class Revoke:
    """The key was stolen and is revoked for ever. If it is a member's current node key, the member is suspended."""

    org: OrgId
    key: PublicKey
    """An organisation key, node key or data key; for a TLS key the SHA-256 of its certificate."""


@dataclass(frozen=True, slots=True)
class Replace:
    """The organisation gets a card with a new organisation key, because the old one was lost or stolen."""

    card: Card


@dataclass(frozen=True, slots=True)
class Adopt:
    """From this height on, organisations' contracts are evaluated with this version of cel-expr-python.

    A member with another version does not vote from then on.
    """

    cel_version: str
    from_height: Height


@dataclass(frozen=True, slots=True)
class Upgrade:
    """`upgrade`: vote to use this protocol version, starting with the block after the one in which the motion passes.

    It has its own method because `support` must keep refusing the payloads that it refused in released versions.
    """

    protocol: int


Motion = Admit | Suspend | Remove | Revoke | Replace | Adopt | Upgrade
"""The motions on which members vote. Add new kinds at the end only, because the position is part of the encoding."""


def motion_id(motion: Motion) -> Digest:
    """The id of a motion. Equal motions have the same id."""
    return Digest(digest("lepton/motion", encode(motion, Motion)))


@dataclass(frozen=True, slots=True)
class Support:
    """`support`: vote for a motion. The first vote opens it, and a quorum makes it pass."""

    motion: Admit | Suspend | Remove | Revoke | Replace | Adopt


@dataclass(frozen=True, slots=True)
class Withdraw:
    """`withdraw`: withdraw the caller's vote for a motion."""

    motion: Digest


@dataclass(frozen=True, slots=True)
class Present:
    """`present`: publish the newer card of an organisation. Any member may do this for it."""

    card: Card
    endorsement: Signature | None
    """For a card with a new organisation key: the old key's signature over `endorsement_signing_bytes`."""


@dataclass(frozen=True, slots=True)
class Ready:
    """`ready`: the calling candidate has executed the chain up to one of the last blocks."""

    height: Height
    state_root: Digest


@dataclass(frozen=True, slots=True)
class Leave:
    """`leave`: the caller leaves the network."""


@dataclass(frozen=True, slots=True)
class Recovered:
    """`recovered`: at this height, the caller's operator let it vote again after it had lost its vote log."""

    height: Height


@dataclass(frozen=True, slots=True)
class OpenMotion:
    """A motion that has not passed yet."""

    motion: Motion
    opener: OrgId
    until_ms: int
    """The last block time at which it may pass."""
    supporters: tuple[OrgId, ...]
    """Sorted. Includes members that have left since, whose votes no longer count."""


@dataclass(frozen=True, slots=True)
class Join:
    """The candidate becomes a member, with the node key that signed its `ready`."""

    org: OrgId
    node_key: PublicKey


@dataclass(frozen=True, slots=True)
class Departure:
    """The member leaves the set."""

    org: OrgId
    state: State
    """SUSPENDED or REMOVED."""


@dataclass(frozen=True, slots=True)
class Rekey:
    """The member votes with this node key from now on."""

    org: OrgId
    node_key: PublicKey


Change = Join | Departure | Rekey
"""One accepted change of the member set, waiting for its block."""


@dataclass(frozen=True, slots=True)
class Queued:
    """A change in the queue, with the block that accepted it."""

    change: Change
    accepted: Height


@dataclass(frozen=True, slots=True)
class KnownKey:
    """A key that was on an accepted card of its organisation."""

    is_organisation_key: bool
    """Whether it was an organisation key, which proves the organisation's identity."""
    revoked: bool
