"""Fetches missing blocks from peers, round-robin.

One request is in flight at a time, and at most two responses are buffered. The next request is sent while the previous
response is being applied. A peer that times out, sends an invalid response or lowers its tip is skipped for some
seconds (CVE-2025-24371: a peer that lowered its height could stall the catch-up forever).
"""

from collections import deque
from dataclasses import dataclass

from node.base.types import BlocksRequest, BlocksResponse, CertifiedBlock, Height, OrgId, Tip

BLOCKS_PER_REQUEST_MAX = 256
"""The last block of each response is synced to disk, so short responses are slow: with 64, catching up on small blocks
took 10% longer. Responses with large blocks contain fewer."""
ANSWERS_HELD_MAX = 2
ANSWER_MS_MAX = 3_000
"""A peer that has not responded after this long is not asked for `SHUN_MS`."""
SLOW_MS = 300
"""A peer whose last response took longer is asked only if no other has the blocks: a malicious peer could answer each
request at the last moment, with a single block."""
SHUN_MS = 10_000
GRACE_MS = 300
"""Wait this long before requesting a single missing block: members are often one behind while votes travel."""


@dataclass(frozen=True, slots=True)
class _Request:
    peer: OrgId
    request: BlocksRequest
    since_ms: int

    @property
    def until_ms(self) -> int:
        """When the request times out."""
        return self.since_ms + ANSWER_MS_MAX


@dataclass(frozen=True, slots=True)
class _Response:
    """One or more consecutive blocks from one peer."""

    peer: OrgId
    blocks: deque[CertifiedBlock]


@dataclass(frozen=True, slots=True)
class FetchedBlock:
    """The next block of this member's chain; `followed` says whether the block after it is in memory, too."""

    peer: OrgId
    certified: CertifiedBlock
    followed: bool


class CatchUp:
    """Keeps the peers' tips and the fetched blocks that are not applied yet."""

    def __init__(self) -> None:
        self.height = Height(0)
        self.tips: dict[OrgId, Tip] = {}
        self._shunned_until_ms: dict[OrgId, int] = {}
        self._slow: set[OrgId] = set()
        self._asked: _Request | None = None
        self._behind_since_ms: int | None = None
        self._answers: deque[_Response] = deque()
        self._last_peer: OrgId | None = None
        self._held = False
        self.misses_votes = False
        """Whether others have a link that this member lacks: then the votes for a single missing block may not come."""

    @property
    def wake_at(self) -> int | None:
        """When to call `next_request` again if nothing arrives, in `mono_ms`."""
        if self._asked is not None:
            return self._asked.until_ms
        if self._answers or self._held or self._behind_since_ms is None:
            return None
        ahead = [org for org, tip in self.tips.items() if tip.base <= self.height + 1 <= tip.height]
        return min((max(self._due_ms(org), self._shunned_until_ms.get(org, 0)) for org in ahead), default=None)

    def awaited_from(self, peer: OrgId) -> Height | None:
        """The first height of the open request to this peer; None if there is none."""
        return self._asked.request.start if self._asked is not None and self._asked.peer == peer else None

    def hold(self, active: bool) -> None:
        """Stop fetching blocks, or resume."""
        self._held = active
        if active:
            self._answers.clear()
            self._asked = None

    def take_tip(self, peer: OrgId, tip: Tip, now_ms: int) -> str | None:
        """Note a peer's tip. Returns a description of the fault if it contradicts the peer's earlier tip."""
        known = self.tips.get(peer)
        self.tips[peer] = tip
        self._note_behind(now_ms)
        if known is None or tip.height > known.height or (tip.height, tip.head) == (known.height, known.head):
            return None
        self._shun(peer, now_ms)
        if tip.height < known.height:
            return f"lowered its tip from {known.height} to {tip.height}"
        return f"announced two different heads at height {tip.height}"

    def drop_peer(self, peer: OrgId) -> None:
        """Forget a peer whose link went down."""
        self.tips.pop(peer, None)
        if self._asked is not None and self._asked.peer == peer:
            self._asked = None

    def advance(self, height: Height, now_ms: int) -> None:
        """This member's chain has grown."""
        self.height = height
        while self._answers and self._answers[0].blocks[0].block.header.height <= height:
            self._answers[0].blocks.popleft()
            if not self._answers[0].blocks:
                self._answers.popleft()
        if self._asked is not None:
            # Responses are not read while blocks are applied, so the peer gets its whole time again.
            self._asked = _Request(self._asked.peer, self._asked.request, now_ms)
        self._behind_since_ms = None
        self._note_behind(now_ms)

    def take_blocks(self, peer: OrgId, response: BlocksResponse, now_ms: int) -> str | None:
        """Buffer the blocks of a response. Returns a description of the fault if it does not match the request.

        Unsolicited responses are ignored.
        """
        asked = self._asked
        if asked is None or asked.peer != peer or asked.request.start != response.start:
            return None
        self._asked = None
        if now_ms - asked.since_ms > SLOW_MS:
            self._slow.add(peer)
        else:
            self._slow.discard(peer)
        heights = [certified.block.header.height for certified in response.blocks]
        expected = list(range(response.start, response.start + len(heights)))
        if not heights:
            # Not a fault: the peer may have pruned these blocks since its last tip.
            self._shun(peer, now_ms)
            return None
        if len(heights) > asked.request.count or heights != expected:
            self._shun(peer, now_ms)
            return f"sent the wrong blocks for a request starting at height {response.start}"
        new = deque(certified for certified in response.blocks if certified.block.header.height > self._held_height)
        if new:
            self._answers.append(_Response(peer, new))
        return None

    def next_block(self) -> FetchedBlock | None:
        """The fetched block that follows this member's head."""
        if not self._answers or self._answers[0].blocks[0].block.header.height != self.height + 1:
            return None
        first = self._answers[0]
        return FetchedBlock(first.peer, first.blocks[0], len(first.blocks) + len(self._answers) > 2)

    def refuse(self, peer: OrgId, now_ms: int) -> None:
        """A block of the peer was invalid: drop all fetched blocks and ask another peer."""
        self._answers.clear()
        self._asked = None
        self._shun(peer, now_ms)

    def give_up(self, now_ms: int) -> OrgId | None:
        """Close the open request if it has timed out, and return its peer."""
        if self._asked is None or now_ms < self._asked.until_ms:
            return None
        silent = self._asked.peer
        self._shun(silent, now_ms)
        return silent

    def next_request(self, now_ms: int) -> tuple[OrgId, BlocksRequest] | None:
        """The next request and the peer to send it to; None if no request is needed or possible now."""
        if self._held or self._asked is not None or len(self._answers) >= ANSWERS_HELD_MAX:
            return None
        if self._behind_since_ms is None:
            return None
        peer = self._choose(now_ms)
        if peer is None:
            return None
        held = self._held_height
        request = BlocksRequest(Height(held + 1), min(BLOCKS_PER_REQUEST_MAX, self.tips[peer].height - held))
        self._asked = _Request(peer, request, now_ms)
        self._last_peer = peer
        return peer, request

    @property
    def _held_height(self) -> Height:
        """The height up to which blocks are committed or fetched."""
        return self._answers[-1].blocks[-1].block.header.height if self._answers else self.height

    def _choose(self, now_ms: int) -> OrgId | None:
        held = self._held_height
        eligible = [
            org
            for org, tip in self.tips.items()
            if tip.base <= held + 1 <= tip.height
            and self._due_ms(org) <= now_ms
            and self._shunned_until_ms.get(org, 0) <= now_ms
        ]
        # Take turns, so that a malicious peer is asked once in each cycle at most.
        last = self._last_peer
        return min(eligible, key=lambda org: (org in self._slow, last is not None and org <= last, org), default=None)

    def _due_ms(self, org: OrgId) -> int:
        since = self._behind_since_ms or 0
        return since if self.misses_votes or self.tips[org].height > self.height + 1 else since + GRACE_MS

    def _note_behind(self, now_ms: int) -> None:
        behind = any(tip.height > self.height for tip in self.tips.values())
        if behind and self._behind_since_ms is None:
            self._behind_since_ms = now_ms
        elif not behind:
            self._behind_since_ms = None

    def _shun(self, peer: OrgId, now_ms: int) -> None:
        self._shunned_until_ms[peer] = now_ms + SHUN_MS
        if self._asked is not None and self._asked.peer == peer:
            self._asked = None
