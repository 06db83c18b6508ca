"""Chooses which stream to use if there are several with the same peer for the same purpose."""

import asyncio
from collections.abc import Callable, Sequence

from node.base.ports import LinkError, Members
from node.base.types import OrgId
from node.edge.transport.errors import PeerCut
from node.edge.transport.report import Purpose
from node.edge.transport.session import Link, Session
from node.edge.transport.stream import FrameStream


class Lane[S: Session]:
    """Holds the single active session with one peer for one purpose.

    Both sides apply the same rules, so they keep the same session:

    - After the peer restarts, the new session replaces the old one.
    - If the same side opened both sessions, the newer one wins.
    - If each side opened one, the one opened by the organisation whose name sorts first wins.
    - A session with renewed certificates takes over, and the old one closes once it has drained.
    """

    def __init__(
        self,
        own: OrgId,
        peer: OrgId,
        purpose: Purpose,
        members: Members,
        make: Callable[[Link, FrameStream], S],
        on_change: Callable[[bool], None],
    ) -> None:
        """`on_change` is called with True when there is a session, and with False when there is none any more."""
        self.peer = peer
        self.purpose = purpose
        self.current: S | None = None
        self._own = own
        self._members = members
        self._make = make
        self._on_change = on_change
        self._up = asyncio.Event()
        self._free = asyncio.Event()
        self._free.set()
        self._retired: S | None = None
        self._cut_until = 0.0
        """Until when the peer is cut off, by the event loop's clock."""

    @property
    def cut_for_s(self) -> float:
        """How many more seconds the peer is cut off; 0 if it may connect."""
        return max(0.0, self._cut_until - asyncio.get_running_loop().time())

    def cut(self, seconds: float, reason: LinkError) -> None:
        """End the current session, and allow no new one for this time."""
        self._cut_until = asyncio.get_running_loop().time() + seconds
        self.close(reason)

    async def wait_allowed(self) -> None:
        """Wait until the peer is no longer cut off."""
        # If the peer is cut off again meanwhile, `use` refuses the next link.
        await asyncio.sleep(self.cut_for_s)

    async def wait_up(self) -> None:
        """Wait until there is a session."""
        await self._up.wait()

    async def wait_free(self) -> None:
        """Wait until there is no session."""
        await self._free.wait()

    async def use(self, link: Link, stream: FrameStream) -> LinkError:
        """Run a session on the stream until it ends. Returns why it ended, or why it was not used."""
        if link.certificate not in self._members.certificates(self.peer):
            return LinkError(f"the TLS certificate of {self.peer} changed while connecting; will retry")
        if self.cut_for_s > 0:
            return PeerCut(f"{self.peer} is cut off for {self.cut_for_s:.0f} s more")
        session = self._make(link, stream)
        if not self._attach(session):
            return LinkError("a link to this peer already exists")
        try:
            return await session.run()
        finally:
            self._detach(session)

    def close(self, reason: LinkError) -> None:
        """End all sessions."""
        for session in (self.current, self._retired):
            if session is not None:
                session.close(reason)

    def close_outdated(self, accepted: Sequence[bytes]) -> None:
        """End sessions that began with a certificate of the peer that is no longer accepted."""
        for session in (self.current, self._retired):
            if session is not None and session.link.certificate not in accepted:
                session.close(LinkError(f"the certificate of {self.peer} is no longer valid"))

    def _attach(self, session: S) -> bool:
        old = self.current
        if old is not None:
            if not self._replaces(session.link, old.link):
                return False
            if session.link.renews and session.link.instance == old.link.instance:
                self._retire(old)
                self.current = session
                return True
            self._detach(old)
            old.close(LinkError("replaced by another link to the same peer"))
        self.current = session
        self._up.set()
        self._free.clear()
        self._on_change(True)
        return True

    def _retire(self, old: S) -> None:
        if self._retired is not None:
            self._retired.close(LinkError("replaced by another link to the same peer"))
        self._retired = old
        old.retire()

    def _detach(self, session: S) -> None:
        if self._retired is session:
            self._retired = None
        if self.current is not session:
            return
        self.current = None
        self._up.clear()
        self._free.set()
        self._on_change(False)

    def _replaces(self, new: Link, old: Link) -> bool:
        if new.instance != old.instance or new.dialled == old.dialled:
            return True
        return new.dialled == (self._own < self.peer)
