"""Errors of links.

LinkError (node.base.ports)
├── NoCommonVersion    the two sides support no common version of the protocol
├── ProtocolViolation  the peer violated the protocol
├── PeerCut            the peer is disconnected for a while, because it misbehaved
└── PeerTooSlow        the peer receives too slowly
"""

from node.base.ports import LinkError


class NoCommonVersion(LinkError):
    """The two sides support no common version of the protocol. The text names both ranges."""


class ProtocolViolation(LinkError):
    """The peer violated the protocol. The link is closed, and the reason is logged with its name."""


class PeerCut(LinkError):
    """The peer misbehaved, so there is no link to it for a while."""


class PeerTooSlow(LinkError):
    """Too much data is queued for the peer. The link is closed and reopened."""
