"""Inputs and effects that several cores use."""

from dataclasses import dataclass

from node.base.names import OrgId
from node.base.types.messages import PeerMessage


@dataclass(frozen=True, slots=True)
class Tick:
    """Input: the core's `wake_at` deadline has passed."""


@dataclass(frozen=True, slots=True)
class LinkChanged:
    """Input: the control link to a peer came up or went down."""

    peer: OrgId
    up: bool


@dataclass(frozen=True, slots=True)
class PauseBlockSync:
    """Stop or resume fetching blocks, which are not needed while a snapshot is fetched."""

    active: bool
    """True to stop."""


@dataclass(frozen=True, slots=True)
class SendTo:
    """Effect: send the message to this peer. It may be lost."""

    peer: OrgId
    message: PeerMessage
