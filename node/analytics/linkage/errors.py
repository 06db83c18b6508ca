"""The errors of linkage. No message quotes an id."""

from node.base.errors import ExplainedError


class LinkageError(ExplainedError):
    """A member's ids cannot be used, or its worker failed. The message is for that member only."""


class PeerError(LinkageError):
    """The peer's message violates the protocol. The text is fixed, so the peer may be told."""
