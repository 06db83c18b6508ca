"""The queue of inputs for the replica, fair between peers and bounded for each.

Inputs are processed in the order of arrival, but each peer has at most `WINDOW` messages in the main queue. Its others
move up as these are processed, so a flood delays other peers by at most `WINDOW` messages.

Votes go first, because behind a burst of transactions they would miss their round. Proposals do not, so that the
transactions that they name are processed before them.
"""

from collections import deque
from typing import get_args

from node.base.types import OrgId, PeerMessage, RoundChange, Vote
from node.engine.replica_io import Input, OwnInput, PeerSent

MESSAGES_PER_PEER_MAX = 4_096
BYTES_PER_PEER_MAX = 16 << 20
"""A peer's messages beyond these limits are dropped. Peers resend important messages."""
WINDOW = 256

_VOTES = frozenset(get_args(PeerMessage).index(kind) for kind in (Vote, RoundChange))


class _FairQueue:
    """A queue with a window for each peer."""

    def __init__(self) -> None:
        self._order: deque[Input] = deque()
        self._queued_counts: dict[OrgId, int] = {}
        self._behind: dict[OrgId, deque[PeerSent]] = {}

    def __bool__(self) -> bool:
        return bool(self._order)

    def put(self, sent: PeerSent) -> None:
        peer = sent.peer
        queued = self._queued_counts.get(peer, 0)
        if queued < WINDOW:
            self._queued_counts[peer] = queued + 1
            self._order.append(sent)
        else:
            self._behind.setdefault(peer, deque()).append(sent)

    def put_own(self, item: Input) -> None:
        self._order.append(item)

    def take(self) -> Input:
        item = self._order.popleft()
        if isinstance(item, PeerSent):
            peer = item.peer
            behind = self._behind.get(peer)
            if behind:
                self._order.append(behind.popleft())
            else:
                self._queued_counts[peer] -= 1
        return item

    def drop(self, peer: OrgId) -> None:
        self._order = deque(item for item in self._order if not (isinstance(item, PeerSent) and item.peer == peer))
        self._queued_counts.pop(peer, None)
        self._behind.pop(peer, None)


class Inbox:
    """The inputs that the replica has not processed yet."""

    def __init__(self) -> None:
        self._votes = _FairQueue()
        self._rest = _FairQueue()
        self._messages: dict[OrgId, int] = {}
        self._bytes: dict[OrgId, int] = {}

    def __bool__(self) -> bool:
        return bool(self._votes) or bool(self._rest)

    def put(self, peer: OrgId, message: bytes) -> bool:
        """Add a peer's message. Returns False if there was no room for it."""
        messages, size = self._messages.get(peer, 0), self._bytes.get(peer, 0) + len(message)
        if messages >= MESSAGES_PER_PEER_MAX or size > BYTES_PER_PEER_MAX:
            return False
        self._messages[peer], self._bytes[peer] = messages + 1, size
        queue = self._votes if message and message[0] in _VOTES else self._rest
        queue.put(PeerSent(peer, message))
        return True

    def put_own(self, item: OwnInput) -> None:
        """Add a local input. Local inputs are not limited."""
        self._rest.put_own(item)

    def take(self) -> Input:
        """Remove and return the next input. Raises `IndexError` if there is none."""
        item = (self._votes or self._rest).take()
        if isinstance(item, PeerSent):
            self._messages[item.peer] -= 1
            self._bytes[item.peer] -= len(item.message)
        return item

    def drop(self, peer: OrgId) -> None:
        """Drop all messages of a peer."""
        for queue in (self._votes, self._rest):
            queue.drop(peer)
        self._messages.pop(peer, None)
        self._bytes.pop(peer, None)
