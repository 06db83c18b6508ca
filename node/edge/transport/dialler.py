"""Connects to a peer whenever there is no link, and replaces a link after a certificate was renewed."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

from node.base.finished_tasks import error_of
from node.base.ports import LinkError, Members
from node.edge.transport.claims import claim
from node.edge.transport.credentials import Identity, TlsKey, channel_credentials, channel_options
from node.edge.transport.lane import Lane
from node.edge.transport.limits import (
    BACKOFF_FIRST_S,
    BACKOFF_MAX_S,
    CONNECT_TIMEOUT_S,
    DIAL_HIGHER_WAIT_S,
    FAILED_DIALS_MAX,
    HELLO_TIMEOUT_S,
    LINK_PROVEN_S,
    RENEW_FIRST_S,
    RENEW_MAX_S,
    RENEWALS_COUNTED_MAX,
    RENEWING_MAX,
)
from node.edge.transport.probe import probe_tcp
from node.edge.transport.report import RefusalReport
from node.edge.transport.router import Router
from node.edge.transport.session import Link, Session, settle, strip_traceback
from node.edge.transport.stream import SERVICE, FrameStream, check_hello, hello_frame


class Dialler[S: Session]:
    """Maintains a link to one peer for one purpose, retrying with exponential backoff and jitter."""

    def __init__(
        self,
        identity: Identity,
        members: Members,
        lane: Lane[S],
        report: RefusalReport,
        router: Router,
        until_wanted: Callable[[], Awaitable[None]],
    ) -> None:
        """`until_wanted` returns when this link is needed."""
        self._identity = identity
        self._members = members
        self._lane = lane
        self._report = report
        self._router = router
        self._until_wanted = until_wanted
        self.calls = 0
        """The number of open calls."""
        self._checked = asyncio.Event()
        self._proven = False
        """Whether a link lasted for `LINK_PROVEN_S` since the last attempt began."""

    def recheck(self) -> None:
        """Check the certificates again: ours or the peer's may have changed."""
        self._checked.set()

    async def run(self) -> None:
        """Run until cancelled."""
        tasks = [asyncio.create_task(self._keep_connected()), asyncio.create_task(self._renew())]
        try:
            # A task only ends because of a bug.
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            await settle(tasks)

    async def _keep_connected(self) -> None:
        """Connect whenever there is no link."""
        head_start = 0.0 if self._identity.org < self._lane.peer else DIAL_HIGHER_WAIT_S
        backoff, failed = 0.0, 0
        while True:
            await self._lane.wait_free()
            await self._until_wanted()
            await self._lane.wait_allowed()
            await asyncio.sleep(head_start + backoff * random.uniform(0.5, 1.0))
            self._proven = False
            own = self._own_key(failed)
            for address in self._members.addresses(self._lane.peer):
                if failed >= FAILED_DIALS_MAX and not await self._is_reachable(address):
                    continue
                for certificate in self._members.certificates(self._lane.peer):
                    if self._lane.current is None:
                        await self._dial(address, own, certificate, renews=False)
            failed = 0 if self._proven else failed + 1
            backoff = BACKOFF_FIRST_S if self._proven else min(max(2 * backoff, BACKOFF_FIRST_S), BACKOFF_MAX_S)

    async def _renew(self) -> None:
        """Open a new link with newer certificates, while the old one stays in use until the new one works."""
        dials: set[asyncio.Task[None]] = set()

        def ended(dial: asyncio.Task[None]) -> None:
            dials.discard(dial)
            self._checked.set()
            if (error := error_of(dial)) is not None:
                self._report.failed("a dialler failed", error)

        tried = 0
        try:
            while True:
                if self._newer_credentials() is None or len(dials) >= RENEWING_MAX:
                    tried = 0
                    await self._wait_for_change()
                    continue
                # Jitter, so that the members don't all reconnect at once when one renews its key.
                wait_s = min(RENEW_FIRST_S * 2**tried, RENEW_MAX_S)
                await asyncio.sleep(wait_s * random.uniform(0.5, 1.0))
                newer, addresses = self._newer_credentials(), self._members.addresses(self._lane.peer)
                if newer is not None and addresses:
                    dial = asyncio.create_task(self._dial(addresses[tried % len(addresses)], *newer, renews=True))
                    dials.add(dial)
                    dial.add_done_callback(ended)
                    tried = min(tried + 1, RENEWALS_COUNTED_MAX)
                    await self._wait_for_change()
        finally:
            await settle(list(dials))

    async def _wait_for_change(self) -> None:
        """Wait until certificates may have changed, a link is in use, or an attempt has ended."""
        self._checked.clear()
        await self._checked.wait()

    def _newer_credentials(self) -> tuple[TlsKey, bytes] | None:
        """Our newest key and the peer's newest certificate, if the link uses older ones; else None.

        Also None if the peer opened the link: then it will replace it, because it knows both certificates.
        """
        session, peer_certificates = self._lane.current, self._members.certificates(self._lane.peer)
        if session is None or not session.link.dialled or not peer_certificates:
            return None
        own = self._identity.keys.for_dialling(self._members.certificates(self._identity.org))[0]
        if (own.certificate, peer_certificates[0]) == (session.link.own_certificate, session.link.certificate):
            return None
        return own, peer_certificates[0]

    async def _is_reachable(self, address: str) -> bool:
        """Whether the address accepts TCP connections.

        Each failed gRPC channel leaks about 0.3 kB in gRPC, and this probe leaks nothing. The peer sees it as a failed
        handshake, so it is only used after several failures.
        """
        reason = await probe_tcp(self._router, address, CONNECT_TIMEOUT_S)
        if reason is not None:
            failure = LinkError(f"cannot connect to {address}: {reason}")
            self._report.ended(self._lane.peer, self._lane.purpose, failure)
        return reason is None

    def _own_key(self, failed: int) -> TlsKey:
        """Cycle through our keys, because a peer whose ledger is behind may only know an earlier one."""
        keys = self._identity.keys.for_dialling(self._members.certificates(self._identity.org))
        return keys[failed % len(keys)]

    async def _dial(self, address: str, own: TlsKey, certificate: bytes, *, renews: bool) -> None:
        credentials, options = channel_credentials(own, certificate), channel_options(certificate)
        try:
            async with self._router.channel(address, credentials, options) as channel:
                ended = await self._call(channel, own, certificate, renews=renews)
        except LinkError as error:
            ended = LinkError(f"cannot connect to {address}: {error}")
        self._report.ended(self._lane.peer, self._lane.purpose, ended)

    async def _call(self, channel: Any, own: TlsKey, certificate: bytes, *, renews: bool) -> LinkError:
        self.calls += 1
        call = channel.stream_stream(f"/{SERVICE}/{self._lane.purpose.value}")(
            metadata=claim(self._identity, renews=renews)
        )
        try:
            return await self._use(call, own, certificate, renews=renews)
        except LinkError as error:
            return strip_traceback(error)
        finally:
            # grpc.aio leaks calls that the garbage collector ends (grpc#43462).
            call.cancel()
            self.calls -= 1

    async def _use(self, call: Any, own: TlsKey, certificate: bytes, *, renews: bool) -> LinkError:
        stream = FrameStream(call, self._lane.peer, self._lane.purpose, self._report)
        try:
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                await stream.write(hello_frame(self._identity))
                hello = await stream.read()
        except TimeoutError as error:
            raise LinkError(f"connection timed out: no hello within {HELLO_TIMEOUT_S:g} s") from error
        greeting = check_hello(self._identity, self._lane.peer, hello)
        link = Link(
            peer=self._lane.peer,
            purpose=self._lane.purpose,
            dialled=True,
            instance=greeting.instance,
            certificate=certificate,
            version=greeting.version,
            software=greeting.software,
            own_certificate=own.certificate,
            renews=renews,
        )
        self._checked.set()
        loop = asyncio.get_running_loop()
        began = loop.time()
        ended = await self._lane.use(link, stream)
        self._proven |= loop.time() - began >= LINK_PROVEN_S
        return ended
