"""Reports of misbehaving peers. The cores only report faults; the engine decides what follows."""

from dataclasses import dataclass

from node.base.names import OrgId


@dataclass(frozen=True, slots=True)
class PeerFault:
    """A peer violated the protocol."""

    peer: OrgId
    reason: str
    """An explanation for this member's log."""
