"""Types for the state of the links, which `lepton status` and `lepton doctor` show."""

from collections.abc import Mapping
from dataclasses import dataclass

from node.base.types import OrgId
from node.edge.transport.report import Traffic


@dataclass(frozen=True, slots=True)
class LinkHealth:
    """The state of the links to one peer."""

    peer: OrgId
    connected: bool
    """Whether there is a control link."""
    bulk: bool
    """Whether there is a bulk connection."""
    dialled: bool | None
    """Whether this member opened the control link; None if there is none."""
    version: int | None
    """The protocol version of the control link."""
    software: str | None
    """The version of the peer's program, as the peer reports it."""
    since_s: float | None
    """How long the control link has been up or down; None if it was never up."""
    heard_s: float | None
    """How long ago the last frame came; None if none came."""
    clock_ahead_ms: int | None
    """A lower bound on how far the peer's clock is ahead of ours, within the link's latency; None if unknown."""
    failure: str | None
    """Why the last attempt to connect failed, or the last link ended."""
    refused: Mapping[str, int]
    """How often the peer was refused or disconnected since the start, by `RefusalKind`."""
    traffic: Traffic


@dataclass(frozen=True, slots=True)
class TransportHealth:
    """The state of all links."""

    listening: int
    """The port on which this member listens."""
    calls: int
    """The number of open calls in both directions: two for each connected peer."""
    refused: Mapping[str, int]
    """The number of refusals and disconnections since the start, by `RefusalKind`, including non-members."""
    links: tuple[LinkHealth, ...]
    """All peers that may connect, sorted by name."""
