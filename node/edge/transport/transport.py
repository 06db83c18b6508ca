"""The entry point of this package: connects to all members, and sends and receives their messages."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from node.base.finished_tasks import error_of
from node.base.ports import BulkServer, LinkError, Members, OnLink, OnMessage
from node.base.types import Digest, OrgId
from node.edge.transport.bulk import BulkSession
from node.edge.transport.control import ControlSession
from node.edge.transport.credentials import Identity, OwnKeys, TlsKey
from node.edge.transport.dialler import Dialler
from node.edge.transport.errors import PeerCut
from node.edge.transport.health import LinkHealth, TransportHealth
from node.edge.transport.lane import Lane
from node.edge.transport.limits import (
    BULK_WAIT_S,
    CONTROL_MESSAGE_BYTES_MAX,
    HANDSHAKE_GRACE_S,
    INSTANCE_BYTES,
    PROTOCOL_VERSIONS,
)
from node.edge.transport.liveness import watch_peer
from node.edge.transport.proxy import Proxy
from node.edge.transport.report import OnRefused, Purpose, RefusalKind, RefusalReport, Traffic, wall_ms
from node.edge.transport.router import Router
from node.edge.transport.server import LinkServer
from node.edge.transport.session import Link
from node.edge.transport.stream import FrameStream
from node.edge.transport.versions import Versions


@dataclass(frozen=True, slots=True)
class _Peer:
    """The connections to one peer."""

    control: Lane[ControlSession]
    bulk: Lane[BulkSession]
    diallers: tuple[Dialler[ControlSession] | Dialler[BulkSession], ...]
    tasks: tuple[asyncio.Task[None], ...]
    """One for each dialler, and one that watches for silence."""


class GrpcTransport:
    """Implements the `Transport` interface over gRPC with mutual TLS.

    Create and use it on one event loop. Call `recheck` whenever members, their certificates or addresses change.
    """

    def __init__(
        self,
        *,
        org: OrgId,
        chain: Digest,
        tls: Sequence[TlsKey],
        members: Members,
        on_message: OnMessage,
        on_link: OnLink,
        bulk_server: BulkServer,
        listen: str,
        proxy: Proxy | None = None,
        on_refused: OnRefused | None = None,
        handshake_grace_s: float = HANDSHAKE_GRACE_S,
        versions: Versions = PROTOCOL_VERSIONS,
    ) -> None:
        """`tls` are this member's keys, newest first. `listen` is `host:port`; port 0 means any free port."""
        self._own_keys = OwnKeys(tls)
        self._identity = Identity(org, chain, secrets.token_bytes(INSTANCE_BYTES), self._own_keys, versions)
        self._members = members
        self._on_message = on_message
        self._on_link = on_link
        self._bulk_server = bulk_server
        self._listen = listen
        self._router = Router(proxy)
        self._report = RefusalReport(org, on_refused)
        self._peers: dict[OrgId, _Peer] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._server = LinkServer(
            self._identity, members, self._lane, self._report, handshake_grace_s=handshake_grace_s
        )

    async def start(self) -> None:
        """Begin to listen and to connect. Raises `OSError` if it cannot listen at the address."""
        await self._server.start(self._listen)
        self.recheck()

    async def close(self) -> None:
        """End all links and stop listening. Waits for all tasks."""
        for org in list(self._peers):
            self._drop(org, LinkError("this member is shutting down"))
        await self._server.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    @property
    def bound_port(self) -> int:
        """The port on which this member listens, after `start`."""
        return self._server.bound_port

    @property
    def refused(self) -> Mapping[RefusalKind, int]:
        """The number of refusals and disconnections since the start, by kind."""
        return self._report.refused

    def traffic(self, peer: OrgId) -> Traffic:
        """The bytes exchanged with the peer since the start."""
        return self._report.traffic(peer)

    def health(self) -> TransportHealth:
        """The state of all links, for the operator."""
        dialled = sum(dialler.calls for peer in self._peers.values() for dialler in peer.diallers)
        return TransportHealth(
            listening=self.bound_port,
            calls=self._server.calls + dialled,
            refused={kind.value: count for kind, count in self._report.refused.items()},
            links=tuple(self._link_health(org) for org in sorted(self._peers)),
        )

    def _link_health(self, org: OrgId) -> LinkHealth:
        peer, peer_stats, now_s = self._peers[org], self._report.of(org), time.monotonic()
        session = peer.control.current
        return LinkHealth(
            peer=org,
            connected=session is not None,
            bulk=peer.bulk.current is not None,
            dialled=None if session is None else session.link.dialled,
            version=None if session is None else session.link.version,
            software=None if session is None else session.link.software,
            since_s=None if peer_stats.changed_s is None else round(now_s - peer_stats.changed_s, 1),
            heard_s=None if peer_stats.heard_s is None else round(now_s - peer_stats.heard_s, 1),
            clock_ahead_ms=peer_stats.clock.ahead_ms(wall_ms=wall_ms(), mono_s=now_s),
            failure=None if session is not None else peer_stats.failure,
            refused=dict(peer_stats.refused),
            traffic=self._report.traffic(org),
        )

    def connected(self) -> frozenset[OrgId]:
        """The peers that have a control link."""
        return frozenset(org for org, peer in self._peers.items() if peer.control.current is not None)

    def link(self, peer: OrgId, purpose: Purpose = Purpose.CONTROL) -> Link | None:
        """The current link to the peer; None if there is none."""
        lane = self._lane(peer, purpose)
        return None if lane is None or lane.current is None else lane.current.link

    def send(self, peer: OrgId, message: bytes) -> None:
        """Queue a control message. Drops it if there is no link. Raises `ValueError` if it is too long."""
        if len(message) > CONTROL_MESSAGE_BYTES_MAX:
            raise ValueError(f"message of {len(message)} bytes exceeds the limit of {CONTROL_MESSAGE_BYTES_MAX}")
        peer_state = self._peers.get(peer)
        if peer_state is not None and peer_state.control.current is not None:
            peer_state.control.current.send(message)

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        """End the links to the peer, and allow no new ones for this time."""
        peer_state = self._peers.get(peer)
        if peer_state is not None:
            for lane in (peer_state.control, peer_state.bulk):
                lane.cut(seconds, PeerCut(f"cut off for {seconds:g} s: {reason}"))

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Send a request on the bulk connection and yield the chunks of the response. Raises `LinkError`."""
        session = await self._bulk_session(peer)
        async with contextlib.aclosing(session.fetch(request)) as chunks:
            async for chunk in chunks:
                yield chunk

    def renew(self, tls: Sequence[TlsKey]) -> None:
        """Use these TLS keys for new connections, newest first. Open connections stay."""
        self._own_keys.all = tuple(tls)
        self._server.recheck()

    def recheck(self) -> None:
        """Apply the current members and certificates: end links that are no longer allowed, and begin new ones."""
        self._server.recheck()
        wanted = [org for org in self._members.orgs() if org != self._identity.org and self._members.certificates(org)]
        for org in set(self._peers) - set(wanted):
            self._drop(org, LinkError(f"{org} is no longer allowed to connect"))
        for org in wanted:
            if org not in self._peers:
                self._peers[org] = self._begin(org)
            self._cut_outdated(org)
            for dialler in self._peers[org].diallers:
                dialler.recheck()

    async def _bulk_session(self, org: OrgId) -> BulkSession:
        peer = self._peers.get(org)
        if peer is None:
            raise LinkError(f"{org} is not a member that may connect")
        if peer.bulk.current is None and peer.control.current is None:
            raise LinkError(f"{org} is not connected")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BULK_WAIT_S):
                await peer.bulk.wait_up()
        if peer.bulk.current is None:
            raise LinkError(f"{org} has no bulk connection")
        return peer.bulk.current

    def _lane(self, org: OrgId, purpose: Purpose) -> Lane[ControlSession] | Lane[BulkSession] | None:
        peer = self._peers.get(org)
        if peer is None:
            return None
        return peer.control if purpose is Purpose.CONTROL else peer.bulk

    def _begin(self, org: OrgId) -> _Peer:
        own, members, report = self._identity.org, self._members, self._report
        control = Lane(own, org, Purpose.CONTROL, members, self._make_control, partial(self._control_changed, org))
        bulk = Lane(own, org, Purpose.BULK, members, self._make_bulk, partial(report.link, org, Purpose.BULK))
        loop = asyncio.get_running_loop()
        diallers = (
            Dialler(self._identity, members, control, report, self._router, control.wait_free),
            # Dial the bulk link only once the control link is up, so that only one dialler retries an offline peer.
            Dialler(self._identity, members, bulk, report, self._router, control.wait_up),
        )
        runs = (*(dialler.run() for dialler in diallers), watch_peer(control, bulk, report.of(org)))
        tasks = tuple(loop.create_task(run) for run in runs)
        for task in tasks:
            self._tasks.add(task)
            task.add_done_callback(self._dialler_ended)
        return _Peer(control, bulk, diallers, tasks)

    def _drop(self, org: OrgId, reason: LinkError) -> None:
        peer = self._peers.pop(org)
        for task in peer.tasks:
            task.cancel()
        peer.control.close(reason)
        peer.bulk.close(reason)

    def _cut_outdated(self, org: OrgId) -> None:
        peer = self._peers[org]
        accepted = self._members.certificates(org)
        for lane in (peer.control, peer.bulk):
            lane.close_outdated(accepted)

    def _dialler_ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if (error := error_of(task)) is not None:
            self._report.failed("a dialler failed", error)

    def _make_control(self, link: Link, stream: FrameStream) -> ControlSession:
        return ControlSession(link, stream, self._on_message, self._report)

    def _make_bulk(self, link: Link, stream: FrameStream) -> BulkSession:
        return BulkSession(link, stream, self._bulk_server, self._report)

    def _control_changed(self, org: OrgId, up: bool) -> None:
        self._report.link(org, Purpose.CONTROL, up)
        self._on_link(org, up)
