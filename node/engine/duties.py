"""Submits the transactions that a member sends automatically.

Two are retried until the ledger records them: that a candidate has caught up, and that the operator recovered a member
after its vote log was lost. Evidence of other members' faults, and their newer member cards (keys and addresses),
are submitted once.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Hashable
from contextlib import suppress
from typing import Any, Protocol

from node.base.codec import encode
from node.base.ports import Silence, StateReader, Writes
from node.base.types import Digest, Height, OrgId
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Ready, Recovered, State
from node.ledger.system import quorums

WAITING_MAX = 64
POLL_S = 2.0
"""The polling interval. Peers' tips can change without a new block."""


class Tell(Protocol):
    """The signature of `Submitter.tell`."""

    def __call__(self, contract: str, method: str, payload: bytes, about: Hashable = None) -> Awaitable[None]:
        """Submit a call that the ledger has not recorded yet."""
        ...


class Duties(Capability):
    """The capability that submits these transactions."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        tell: Tell,
        *,
        silence: Callable[[], Silence | None],
        head: Callable[[], tuple[Height, Digest]],
        is_behind: Callable[[], bool],
        connected: Callable[[], Collection[OrgId]],
        is_online: Callable[[OrgId], bool],
    ) -> None:
        """`silence()` is the vote log's record of a lost log and a recovery.

        `head()` is the last block's height with the state root after it. `is_online(org)` says whether any member
        reports a link to that organisation.
        """
        self._org = org
        self._membership = view(state, membership.NAME)
        self._state = state
        self._submit = tell
        self._silence = silence
        self._head = head
        self._is_behind = is_behind
        self._connected = connected
        self._is_online = is_online
        self._waiting = deque[tuple[str, str, bytes]](maxlen=WAITING_MAX)
        self._changed = asyncio.Event()

    def owe(self, contract: str, method: str, call: Any) -> None:
        """Queue a call to be submitted once. If the queue is full, the oldest call is dropped."""
        self._waiting.append((contract, method, encode(call)))
        self._changed.set()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Wake `run`."""
        self._changed.set()

    async def run(self) -> None:
        """Submit whatever is due after each block, until cancelled."""
        while True:
            self._changed.clear()
            while self._waiting:
                await self._submit(*self._waiting.popleft())
            await self._report_recovery()
            await self._report_ready()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._changed.wait()

    async def _report_recovery(self) -> None:
        silence = self._silence()
        if silence is None or silence.recovered_at is None:
            return
        if self._membership.get(f"recovered/{self._org}/{silence.recovered_at:020d}") is None:
            await self._submit(membership.NAME, "recovered", encode(Recovered(silence.recovered_at)))

    async def _report_ready(self) -> None:
        admitted = candidate_since(self._state, self._org)
        if admitted is not None and not self._is_behind() and self._reaches_quorum():
            await self._submit(membership.NAME, "ready", encode(Ready(*self._head())), about=admitted)

    def _reaches_quorum(self) -> bool:
        """Votes are not relayed, so a new member with too few links could stop the ledger, and with it its removal.

        Other candidates may join at the same moment, so those that are online and out of reach count as members.
        """
        connected = set(self._connected())
        others = set(membership.coming_members(self._membership, quorums(self._state).next).keys)
        unlinked = set(membership.candidates(self._membership)) - connected - {self._org}
        joining = set(filter(self._is_online, unlinked))
        return len(others & connected) >= links_needed(len(others | joining))


def links_needed(members: int) -> int:
    """How many of the members a candidate must be connected to, to form a quorum with them once it has joined."""
    return 2 * (members + 1) // 3


def candidate_since(state: StateReader, org: OrgId) -> Height | None:
    """The height at which the organisation became a candidate; None unless it has yet to report that it is ready."""
    entries = view(state, membership.NAME)
    standing = membership.status_of(entries, org)
    if standing is None or standing.state is not State.CANDIDATE:
        return None
    return None if org in membership.coming_members(entries, quorums(state).next).keys else standing.since
