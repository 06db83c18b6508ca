"""Restricts a member whose ledger is below the checkpoint of its introduction.

That ledger may list members that have left long ago, and lack all current ones. So until it has reached the checkpoint,
the member only downloads:

- It dials the introduction's members instead of the ledger's. A caller still needs a certificate on the ledger.
- It accepts only its peers' heights and blocks, and so casts no vote on their proposals.
- It serves no request.
- It pins no new member's organisation key.
"""

from collections.abc import AsyncIterator, Callable

from node.app.daemon.members import LedgerMembers
from node.app.folder.introduction import Introduction
from node.base.ports import BulkRefused, BulkServer, OnMessage
from node.base.types import Header, Height, OrgId
from node.engine import guard
from node.engine.sync import CheckpointSync

_ACCEPTED = (guard.TIP, guard.BLOCKS)


def pending_checkpoint(introduction: Introduction, org: OrgId, height: Height) -> Header | None:
    """The introduction's checkpoint, if a ledger of this height lacks it and another member can supply it."""
    checkpoint = introduction.checkpoint
    has_others = any(card.body.org != org for card in introduction.cards)
    return checkpoint if checkpoint is not None and checkpoint.height > height and has_others else None


class Download:
    """Applies an introduction to the member's components, until the ledger has reached its checkpoint."""

    def __init__(self, org: OrgId, members: LedgerMembers, sync: CheckpointSync, on_change: Callable[[], None]) -> None:
        """`on_change` must update the pins and the links."""
        self._org = org
        self._members = members
        self._sync = sync
        self._on_change = on_change
        self.checkpoint: Header | None = None
        """None unless the ledger is below it."""

    @property
    def is_forked(self) -> bool:
        """Whether the ledger can never reach the checkpoint."""
        return self._sync.is_forked

    def follow(self, introduction: Introduction | None, height: Height) -> None:
        """Replace the introduction. `height` is the ledger's."""
        was_pending = self.checkpoint is not None
        self.checkpoint = None if introduction is None else pending_checkpoint(introduction, self._org, height)
        if introduction is not None and self.checkpoint is not None:
            self._members.introduce(introduction.cards)
        else:
            self._members.introduce(())
        self._sync.aim(self.checkpoint)
        if was_pending or self.checkpoint is not None:
            self._on_change()

    def advance(self, height: Height) -> None:
        """The ledger has grown to this height."""
        if self.checkpoint is not None and height >= self.checkpoint.height:
            self.follow(None, height)

    def receive(self, on_message: OnMessage, peer: OrgId, message: bytes) -> None:
        """Pass a peer's message on, or drop it. Peers repeat what is important."""
        if self.checkpoint is None or guard.kind_of(message) in _ACCEPTED:
            on_message(peer, message)

    def serve(self, server: BulkServer, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Pass a peer's request on, or refuse it."""
        return server(peer, request) if self.checkpoint is None else _refusal(self._org)


async def _refusal(org: OrgId) -> AsyncIterator[bytes]:
    raise BulkRefused(f"{org} is still downloading the ledger")
    yield b""  # Makes this a generator, which a bulk server must return.
