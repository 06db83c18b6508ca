"""Runs several members in one process, for tests.

::

    async with Cluster(members=4) as cluster:
        record = await cluster["m1"].submit("sharing", "register", payload)
        await cluster.until_height(record.height)
        await cluster.kill("m2")
        await cluster.restart("m2")
        status = await cluster["m2"].client.status()

Members run the production code, with real keys, TLS, SQLite files, vote logs and training processes. They connect over
gRPC or an in-memory network. The only difference is that keys are not stored in encrypted files.

`lepton.testing.Network` builds on this class. Use `Cluster` itself to reach the components inside a member.
"""

import asyncio
import contextlib
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self

from node.app.daemon.assembly import MemberNode
from node.app.daemon.main import grpc_transport
from node.app.daemon.wiring import RunningTransport, Wiring
from node.app.folder.settings import Settings
from node.base.types import (
    PROTOCOL_VERSION,
    Genesis,
    Instant,
    OrgId,
    Parameters,
    Signature,
    genesis_signing_bytes,
)
from node.edge.storage import (
    PRIVATE_MODE,
    FileVoteLog,
    draft_genesis,
    make_private_folder,
    write_atomically,
    write_genesis_draft,
)
from node.edge.telemetry import SystemClock
from node.edge.transport import LinkHealth, TlsKey, Traffic, TransportHealth
from node.engine.sync import Terms
from node.testing.cluster_member import WAIT_S as WAIT_S
from node.testing.cluster_member import ClusterMember as ClusterMember
from node.testing.network import MemoryNetwork, MemoryTransport, ShapedTransport

NO_SNAPSHOTS = Terms(every=0, behind_max=1_000_000)
POLL_S = 0.01
REPLICA_BYTES = 96 << 20

TrafficFilter = Callable[[OrgId, OrgId, bool], bool]
"""Called with the sender, the receiver, and whether the traffic is a bulk transfer (such as a model or a data set)
rather than a control message. Returns whether to block that traffic now."""


class AheadClock:
    """The machine's clock with its wall time shifted by `ahead_ms`. Implements the `Clock` interface."""

    def __init__(self) -> None:
        self.ahead_ms = 0
        self._machine = SystemClock()

    def now(self) -> Instant:
        """The current time."""
        now = self._machine.now()
        return Instant(now.mono_ms, now.wall_ms + self.ahead_ms)


class Cluster:
    """A network of members, which runs during `async with`."""

    def __init__(
        self,
        members: int | Sequence[str] = 4,
        *,
        network: Literal["grpc", "memory"] = "grpc",
        parameters: Parameters | None = None,
        refuses: TrafficFilter | None = None,
        snapshots: Terms = NO_SNAPSHOTS,
        tls_until_ms: int | None = None,
        settings: Mapping[str, Any] | None = None,
        protocol: int = PROTOCOL_VERSION,
        folder: Path | None = None,
    ) -> None:
        """`members` is their number (then they are named m1, m2, ...) or their names.

        `refuses` blocks traffic between members. `tls_until_ms` is when the founders' TLS certificates expire.
        `settings` are extra entries for every member's `node.toml`, such as `{"learning": {"threads": 1}}`.
        `snapshots` is the policy for state snapshots. `protocol` is the ledger's protocol version at the genesis.
        `folder` keeps the members' folders, which are otherwise deleted at the end.
        """
        names = [f"m{number}" for number in range(1, members + 1)] if isinstance(members, int) else list(members)
        self._cleanup = contextlib.ExitStack()
        if folder is None:
            # A thread cannot be cancelled, so a stopped member may still finish a write while its folder is deleted.
            temporary = tempfile.TemporaryDirectory(prefix="lepton-", ignore_cleanup_errors=True)
            folder = Path(self._cleanup.enter_context(temporary))
        self._root = folder
        self._extra_settings = settings
        self.members = {OrgId(name): self._new_member(name, tls_until_ms) for name in sorted(names)}
        self.memory = MemoryNetwork() if network == "memory" else None
        self.genesis = self._create_genesis(parameters or Parameters(), protocol)
        self.clock = AheadClock()
        self._refuses = refuses
        self._settings = {
            "snapshots": {"every": snapshots.every, "behind": snapshots.behind_max, "keep_blocks": snapshots.keep},
            "vault": {"replica_bytes": REPLICA_BYTES},
            **(settings or {}),
        }

    def __getitem__(self, org: str) -> ClusterMember:
        return self.members[OrgId(org)]

    async def __aenter__(self) -> Self:
        try:
            await asyncio.gather(*(self._start(member) for member in self.members.values()))
            await self.until(self._fully_connected)
        except BaseException:
            await self._close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._close()

    @property
    def running(self) -> list[ClusterMember]:
        """The members that are up, in order."""
        return [member for member in self.members.values() if member.node is not None]

    async def kill(self, org: str) -> None:
        """Simulate a crash: stop the member without notifying its peers or writing anything more."""
        member = self[org]
        await self._stop(member)

    async def restart(self, org: str) -> ClusterMember:
        """Start a stopped member again with its files."""
        await self._start(self[org])
        return self[org]

    async def add(self, org: str) -> ClusterMember:
        """Start an organisation that is not a founder. The members must vote to admit it."""
        member = self._new_member(org)
        await self._start(member)
        self.members[member.org] = member
        return member

    def create(self, org: str) -> ClusterMember:
        """Create an organisation's folder like `lepton init`. Once it has joined with an invite, `restart` it."""
        member = self._new_member(org)
        member.write_keys()
        write_atomically(member.folder.votes, b"", mode=PRIVATE_MODE)
        self.members[member.org] = member
        return member

    def write_genesis(self, org: str) -> None:
        """Write the genesis file to a member's folder, for the calls that need it, such as to create an invite."""
        founders = [card.body.org for card in self.genesis.body.cards]
        signatures = dict(zip(founders, self.genesis.signatures, strict=True))
        write_genesis_draft(self[org].folder.genesis, self.genesis.body, signatures)

    def settings_of(self, member: ClusterMember) -> Settings:
        """The settings with which the member starts."""
        return Settings.model_validate({"org": member.org, "listen": member.listen, **self._settings})

    async def raise_failure(self) -> None:
        """Raise a running member's unexpected error, if there is one."""
        for member in self.running:
            if member.work is not None and member.work.done():
                await member.work
            for error in member.up.supervisor.failures.values():
                raise error

    async def until(self, holds: Callable[[], bool], timeout_s: float = WAIT_S) -> None:
        """Wait until `holds()` is true. Raises `TimeoutError`, or a member's unexpected error."""
        async with asyncio.timeout(timeout_s):
            while not holds():
                await self.raise_failure()
                await asyncio.sleep(POLL_S)

    async def until_height(self, height: int, timeout_s: float = WAIT_S) -> None:
        """Wait until every running member has committed this height, and has told its components."""
        await self.until(lambda: all(member.height >= height for member in self.running), timeout_s)
        await asyncio.sleep(0)  # The engine yields once between raising its height and calling `on_commit`.

    def _new_member(self, org: str, tls_until_ms: int | None = None) -> ClusterMember:
        return ClusterMember(OrgId(org), self._root / org, tls_until_ms, self._extra_settings)

    def _create_genesis(self, parameters: Parameters, protocol: int) -> Genesis:
        cards = [member.card for member in self.members.values()]
        body = draft_genesis("cluster", time.time_ns() // 1_000_000, cards, parameters, protocol)
        message = genesis_signing_bytes(body)
        signatures = tuple(Signature(member.organisation.sign(message)) for member in self.members.values())
        return Genesis(body, signatures)

    async def _start(self, member: ClusterMember) -> None:
        node = MemberNode(
            member.folder,
            self.settings_of(member),
            member.keys,
            self.genesis,
            lambda wiring: self._transport(member, wiring),
            self.clock,
        )
        if not member.folder.root.exists():
            # Only the first time, like `lepton network install`: a vote log that was lost must not be replaced.
            make_private_folder(member.folder.root)
            FileVoteLog.create(member.folder.votes, node.chain)
        await node.open()
        member.node = node
        member.work = asyncio.create_task(node.run())
        await member.disconnect()
        await member.update_socket()

    async def _stop(self, member: ClusterMember) -> None:
        node, run_task = member.up, member.work
        member.node = member.work = None
        assert run_task is not None, "a running member has a task"
        run_task.cancel()
        try:
            with contextlib.suppress(asyncio.CancelledError):
                await run_task
        finally:
            await member.update_socket()
            await node.close()

    async def _close(self) -> None:
        # The stack stops the other members even if one of them has failed. It unwinds in reverse order.
        async with contextlib.AsyncExitStack() as stack:
            stack.enter_context(self._cleanup)
            for member in reversed(self.members.values()):
                if member.node is not None:
                    stack.push_async_callback(self._stop, member)
                stack.push_async_callback(member.disconnect)

    def _transport(self, member: ClusterMember, wiring: Wiring) -> RunningTransport:
        inner: RunningTransport
        if self.memory is not None:
            inner = _InMemoryTransport(self.memory, member.org, wiring)
        else:
            inner = grpc_transport(member.org, self.genesis, member.keys, member.listen, wiring)
        return inner if self._refuses is None else _FilteredTransport(inner, member.org, self._refuses)

    def _fully_connected(self) -> bool:
        others = len(self.members) - 1
        return all(len(member.up.transport.connected()) == others for member in self.running)


class _InMemoryTransport:
    """A member's transport over the in-memory network."""

    def __init__(self, network: MemoryNetwork, org: OrgId, wiring: Wiring) -> None:
        self._network = network
        self._org = org
        self._wiring = wiring
        self._inner: MemoryTransport | None = None

    async def start(self) -> None:
        wiring = self._wiring
        self._network.set_peers(self._org, wiring.members.orgs())
        self._inner = self._network.join(self._org, wiring.on_message, wiring.on_link, wiring.bulk_server)

    def recheck(self) -> None:
        self._network.set_peers(self._org, self._wiring.members.orgs())

    async def close(self) -> None:
        self._network.take_down(self._org)

    def renew(self, tls: Sequence[TlsKey]) -> None:
        """Does nothing, because there is no TLS."""

    @property
    def _joined(self) -> MemoryTransport:
        assert self._inner is not None, "the transport has not been started"
        return self._inner

    def send(self, peer: OrgId, message: bytes) -> None:
        self._joined.send(peer, message)

    def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        return self._joined.fetch(peer, request)

    def connected(self) -> frozenset[OrgId]:
        return self._joined.connected() if self._inner is not None else frozenset()

    def health(self) -> TransportHealth:
        """Reports only which members are connected."""
        connected = self.connected()
        links = (
            LinkHealth(
                org,
                connected=org in connected,
                bulk=org in connected,
                dialled=None,
                version=None,
                software=None,
                since_s=None,
                heard_s=None,
                clock_ahead_ms=None,
                failure=None,
                refused={},
                traffic=Traffic(),
            )
            for org in self._wiring.members.orgs()
            if org != self._org
        )
        return TransportHealth(listening=0, calls=0, refused={}, links=tuple(links))

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        self._joined.cut(peer, seconds, reason)


class _FilteredTransport(ShapedTransport):
    """A member's transport that blocks some traffic."""

    def __init__(self, inner: RunningTransport, org: OrgId, refuses: TrafficFilter) -> None:
        super().__init__(inner, lambda peer, bulk: refuses(org, peer, bulk))
        self._running = inner

    async def start(self) -> None:
        await self._running.start()

    def recheck(self) -> None:
        self._running.recheck()

    async def close(self) -> None:
        await self._running.close()

    def renew(self, tls: Sequence[TlsKey]) -> None:
        self._running.renew(tls)

    def health(self) -> TransportHealth:
        return self._running.health()
