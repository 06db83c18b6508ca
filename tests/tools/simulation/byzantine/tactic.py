"""The interface of every tactic: change own messages, learn from those of others, and add new ones."""

from collections.abc import Iterable

from node.base.types import OrgId, PeerMessage
from tests.tools.simulation.byzantine.kit import Kit

Said = PeerMessage | bytes
"""A message, or bytes that need not be one."""


class Tactic:
    """By itself an honest member."""

    def __init__(self, kit: Kit) -> None:
        self.kit = kit

    def says(self, peer: OrgId, message: PeerMessage) -> Iterable[Said]:
        """What goes to the peer in place of the replica's message."""
        return (message,)

    def hears(self, peer: OrgId, message: PeerMessage) -> None:
        """A peer's message arrived; the kit has learned it."""

    def acts(self) -> None:
        """From time to time: post anything."""
