"""Accepts calls from members, and refuses all others.

In the TLS handshake, gRPC only checks that the certificate belongs to any member. So this module compares each call's
certificate with those of the organisation that the caller claims to be.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import grpc

from node.base.ports import LinkError, Members
from node.base.types import OrgId
from node.edge.transport.bulk import BulkSession
from node.edge.transport.claims import CHAIN_KEY, REPLACES_CONNECTION_KEY, VERSIONS_KEY, claimed_org, claimed_values
from node.edge.transport.control import ControlSession
from node.edge.transport.credentials import SERVER_OPTIONS, Identity, ServerTrust, to_der
from node.edge.transport.lane import Lane
from node.edge.transport.report import Purpose, Refusal, RefusalKind, RefusalReport
from node.edge.transport.session import Link
from node.edge.transport.strangers import UnauthenticatedLimit, session_on
from node.edge.transport.stream import (
    NO_COMMON_VERSION,
    SERVICE,
    FrameStream,
    check_hello,
    hello_frame,
    no_common_version,
    read_hello,
)
from node.edge.transport.versions import parse_versions

FindLane = Callable[[OrgId, Purpose], Lane[ControlSession] | Lane[BulkSession] | None]

_STATUS = {
    RefusalKind.NO_CLAIM: grpc.StatusCode.UNAUTHENTICATED,
    RefusalKind.NOT_A_MEMBER: grpc.StatusCode.PERMISSION_DENIED,
    RefusalKind.WRONG_CERTIFICATE: grpc.StatusCode.UNAUTHENTICATED,
    RefusalKind.WRONG_CHAIN: grpc.StatusCode.FAILED_PRECONDITION,
    RefusalKind.WRONG_VERSION: NO_COMMON_VERSION,
    RefusalKind.CUT_OFF: grpc.StatusCode.UNAVAILABLE,
}


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated organisation that makes a call."""

    org: OrgId
    certificate: bytes
    """DER."""


class LinkServer:
    """The server side of links."""

    def __init__(
        self,
        identity: Identity,
        members: Members,
        find_lane: FindLane,
        report: RefusalReport,
        *,
        handshake_grace_s: float,
    ) -> None:
        self._identity = identity
        self._members = members
        self._find_lane = find_lane
        self._report = report
        self._handshakes = HandshakeWatch(report, handshake_grace_s)
        self._strangers = UnauthenticatedLimit()
        self._trust = ServerTrust(identity, self._connected)
        self._server: Any = None
        self.bound_port = 0
        self.calls = 0
        """The number of open calls."""
        self._idle = asyncio.Event()
        self._idle.set()

    async def start(self, listen: str) -> None:
        """Listen at `host:port`; port 0 means any free port. Raises `OSError`."""
        self._handshakes.start()
        server = grpc.aio.server(options=SERVER_OPTIONS)
        server.add_generic_rpc_handlers((self._handlers(),))
        try:
            self.bound_port = server.add_secure_port(listen, self._trust.credentials(self._certificates()))
        except RuntimeError as error:
            raise OSError(f"cannot listen at {listen}: choose another address, or stop the process using it") from error
        self._strangers.start(self.bound_port)
        await server.start()
        self._server = server

    async def close(self) -> None:
        """Stop listening, and wait until all calls have ended."""
        if self._server is not None:
            await self._server.stop(None)
        await self._idle.wait()
        self._handshakes.close()
        self._strangers.close()

    def recheck(self) -> None:
        """Use the current certificates, ours and the peers', for new connections."""
        self._trust.replace(self._certificates())

    def _connected(self) -> None:
        """Called by gRPC on its thread for each new connection."""
        self._handshakes.began()
        self._strangers.connected()

    def _certificates(self) -> list[bytes]:
        others = (org for org in self._members.orgs() if org != self._identity.org)
        return [certificate for org in others for certificate in self._members.caller_certificates(org)]

    def _handlers(self) -> Any:
        def handler(purpose: Purpose) -> Any:
            async def serve(_: Any, context: Any) -> None:
                await self._serve(purpose, context)

            return grpc.stream_stream_rpc_method_handler(serve)

        return grpc.method_handlers_generic_handler(SERVICE, {purpose.value: handler(purpose) for purpose in Purpose})

    async def _serve(self, purpose: Purpose, context: Any) -> None:
        self.calls += 1
        self._idle.clear()
        try:
            self._handshakes.record_call()
            caller = self._authenticate(context, purpose)
            if isinstance(caller, Refusal):
                self._report.refuse(caller)
                await context.abort(_STATUS[caller.kind], caller.reason)
                return
            ended = await self._use(purpose, caller, context)
            self._report.ended(caller.org, purpose, ended)
            await context.abort(grpc.StatusCode.ABORTED, str(ended))
        finally:
            self.calls -= 1
            if self.calls == 0:
                self._idle.set()

    async def _use(self, purpose: Purpose, caller: Caller, context: Any) -> LinkError:
        stream = FrameStream(context, caller.org, purpose, self._report)
        try:
            greeting = check_hello(self._identity, caller.org, await read_hello(stream))
            await stream.write(hello_frame(self._identity))
        except LinkError as error:
            return error
        link = Link(
            peer=caller.org,
            purpose=purpose,
            dialled=False,
            instance=greeting.instance,
            certificate=caller.certificate,
            version=greeting.version,
            software=greeting.software,
            renews=REPLACES_CONNECTION_KEY in claimed_values(context.invocation_metadata()),
        )
        # Look the lane up only now, because the member may have been removed during the handshake.
        lane = self._find_lane(caller.org, purpose)
        if lane is None:
            return LinkError("not ready for a link with this member: reconnect")
        # Only now mark the connection as a member's. A lane has few sessions, so no member can have many such
        # connections.
        with session_on(context.peer()):
            return await lane.use(link, stream)

    def _authenticate(self, context: Any, purpose: Purpose) -> Caller | Refusal:
        values = claimed_values(context.invocation_metadata())
        claimed = claimed_org(values)
        presented = self._client_certificate(context)
        holder = next(
            (org for org in self._members.orgs() if presented in self._members.caller_certificates(org)), None
        )

        def refusal(kind: RefusalKind, reason: str) -> Refusal:
            return Refusal(kind, claimed, holder, reason)

        if claimed is None:
            return refusal(RefusalKind.NO_CLAIM, "the call does not identify its organisation")
        accepted = self._members.caller_certificates(claimed)
        if not accepted or claimed == self._identity.org:
            return refusal(RefusalKind.NOT_A_MEMBER, f"{claimed} is not allowed to connect")
        if presented is None or presented not in accepted:
            return refusal(RefusalKind.WRONG_CERTIFICATE, f"this is not the certificate of {claimed} on the ledger")
        if values.get(CHAIN_KEY) != self._identity.chain.hex():
            return refusal(RefusalKind.WRONG_CHAIN, "the call is for another chain")
        versions = parse_versions(values.get(VERSIONS_KEY, ""))
        if versions is None or self._identity.versions.common(versions) is None:
            return refusal(RefusalKind.WRONG_VERSION, no_common_version(self._identity.versions, versions))
        lane = self._find_lane(claimed, purpose)
        if lane is not None and lane.cut_for_s > 0:
            return refusal(RefusalKind.CUT_OFF, f"{claimed} is cut off for {lane.cut_for_s:.0f} s more")
        return Caller(claimed, presented)

    def _client_certificate(self, context: Any) -> bytes | None:
        """The client's certificate (DER); None if there is none, or more than one."""
        presented = context.auth_context().get("x509_pem_cert", ())
        return to_der(presented[0]) if len(presented) == 1 else None


class HandshakeWatch:
    """Counts connections that never make a call, such as those with an unknown certificate.

    gRPC rejects such certificates itself, and only reports that a handshake began. So each call cancels the oldest
    pending handshake, and one that is not cancelled in time is counted and logged. A member that makes many calls on
    one connection can cancel others' handshakes, so the count may be too low if members misbehave.
    """

    def __init__(self, report: RefusalReport, grace_s: float) -> None:
        self._report = report
        self._grace_s = grace_s
        self._waiting: deque[asyncio.TimerHandle] = deque()
        self._loop: asyncio.AbstractEventLoop | None = None

    def start(self) -> None:
        """Watch on the running loop."""
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        """Stop watching."""
        self._loop = None
        while self._waiting:
            self._waiting.popleft().cancel()

    def began(self) -> None:
        """Called by gRPC on its thread when a handshake begins."""
        loop = self._loop
        if loop is not None and not loop.is_closed():
            loop.call_soon_threadsafe(self._began)

    def record_call(self) -> None:
        """Note that a connection has made a call, so its handshake succeeded."""
        if self._waiting:
            self._waiting.popleft().cancel()

    def _began(self) -> None:
        if self._loop is not None:
            self._waiting.append(self._loop.call_later(self._grace_s, self._never_called))

    def _never_called(self) -> None:
        self._waiting.popleft()
        reason = "a connection failed the TLS handshake or made no call; applicants and port checks cause this"
        self._report.refuse(Refusal(RefusalKind.HANDSHAKE, None, None, reason))
