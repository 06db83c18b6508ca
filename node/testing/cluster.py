"""Runs several members in one process, for tests.

::

    async with Cluster(members=4) as cluster:
        record = await cluster["m1"].submit("sharing", "register", payload)
        await cluster.until_height(record.height)
        await cluster.kill("m2")
        await cluster.restart("m2")

Members run the production code, with real keys, TLS, SQLite files, vote logs and training processes. They connect over
gRPC or an in-memory network. The only difference is that keys are not stored in encrypted files.
"""

import asyncio
import contextlib
import secrets
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.daemon.assembly import MemberNode
from node.app.daemon.main import grpc_transport
from node.app.daemon.wiring import RunningTransport, Wiring
from node.app.folder.certificate_term import TLS_DAYS
from node.app.folder.settings import Folder, Settings
from node.base.codec import encode
from node.base.crypto import Ed25519Signer
from node.base.ports import TransactionRecord
from node.base.types import (
    PROTOCOL_VERSION,
    Card,
    CardBody,
    Genesis,
    Height,
    Instant,
    OrgId,
    Parameters,
    PublicKey,
    Signature,
    genesis_signing_bytes,
)
from node.edge.storage import FileVoteLog, KeyName, MemberKeys, draft_genesis, held_key, make_private_folder
from node.edge.storage.identity import make_tls_secret, sign_card
from node.edge.telemetry import SystemClock
from node.edge.transport import LinkHealth, TlsKey, Traffic, TransportHealth, free_port
from node.engine.sync import Terms
from node.testing.network import MemoryNetwork, MemoryTransport, ShapedTransport

WAIT_S = 30.0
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


class ClusterMember:
    """One member: its identity, and its running node while it is up."""

    def __init__(self, org: OrgId, folder: Path, tls_until_ms: int | None = None) -> None:
        """`tls_until_ms` is when the TLS certificate expires, by default in two years."""
        self.org = org
        self.folder = Folder(folder)
        self.listen = f"127.0.0.1:{free_port()}"
        org_signer, node_seed = Ed25519Signer(secrets.token_bytes(32)), secrets.token_bytes(32)
        data_key, tls = X25519PrivateKey.generate(), make_tls_secret(org)
        self.organisation = org_signer
        """Signs with the organisation key."""
        self.keys = MemberKeys(
            [
                held_key(KeyName.NODE, 1, node_seed),
                held_key(KeyName.TLS, 1, encode(tls)),
                held_key(KeyName.DATA, 1, data_key.private_bytes_raw()),
            ]
        )
        self.card: Card = sign_card(
            org_signer,
            CardBody(
                org=org,
                sequence=1,
                organisation_key=PublicKey(org_signer.public_key),
                node_key=PublicKey(Ed25519Signer(node_seed).public_key),
                data_key=PublicKey(data_key.public_key().public_bytes_raw()),
                tls_certificate=tls.certificate,
                tls_until_ms=tls_until_ms or time.time_ns() // 1_000_000 + TLS_DAYS * 24 * 3_600_000,
                addresses=(self.listen,),
            ),
        )
        """The member's signed public keys and addresses."""
        self.node: MemberNode | None = None
        self.work: asyncio.Task[None] | None = None
        """The asyncio task that runs the node."""

    @property
    def up(self) -> MemberNode:
        """The running node. Raises `AssertionError` while the member is down."""
        assert self.node is not None, f"{self.org} is down"
        return self.node

    @property
    def height(self) -> Height:
        """The height of the last committed block."""
        return self.up.engine.replica.height

    async def submit(self, contract: str, method: str, payload: bytes, timeout_s: float = WAIT_S) -> TransactionRecord:
        """Sign and send a transaction, and wait for its block. Raises `SubmissionRefused`, `TimeoutError`."""
        async with asyncio.timeout(timeout_s):
            id_ = await self.up.submitter.submit(contract, method, payload)
            return await self.up.engine.final(id_)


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
    ) -> None:
        """`members` is their number (then they are named m1, m2, ...) or their names.

        `refuses` blocks traffic between members. `tls_until_ms` is when the founders' TLS certificates expire.
        `settings` are extra entries for every member's `node.toml`, such as `{"learning": {"threads": 1}}`.
        `snapshots` is the policy for state snapshots. `protocol` is the ledger's protocol version at the genesis.
        """
        names = [f"m{number}" for number in range(1, members + 1)] if isinstance(members, int) else list(members)
        self._scratch = tempfile.TemporaryDirectory(prefix="lepton-")
        root = Path(self._scratch.name)
        self.members = {OrgId(name): ClusterMember(OrgId(name), root / name, tls_until_ms) for name in sorted(names)}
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
        member = ClusterMember(OrgId(org), Path(self._scratch.name) / org)
        await self._start(member)
        self.members[member.org] = member
        return member

    async def until(self, holds: Callable[[], bool], timeout_s: float = WAIT_S) -> None:
        """Wait until `holds()` is true. Raises `TimeoutError`, or a member's unexpected error."""
        async with asyncio.timeout(timeout_s):
            while not holds():
                for member in self.running:
                    if member.work is not None and member.work.done():
                        await member.work
                    for error in member.up.supervisor.failures.values():
                        raise error
                await asyncio.sleep(POLL_S)

    async def until_height(self, height: int, timeout_s: float = WAIT_S) -> None:
        """Wait until every running member has committed this height, and has told its components."""
        await self.until(lambda: all(member.height >= height for member in self.running), timeout_s)
        await asyncio.sleep(0)  # The engine yields once between raising its height and calling `on_commit`.

    def _create_genesis(self, parameters: Parameters, protocol: int) -> Genesis:
        cards = [member.card for member in self.members.values()]
        body = draft_genesis("cluster", time.time_ns() // 1_000_000, cards, parameters, protocol)
        message = genesis_signing_bytes(body)
        signatures = tuple(Signature(member.organisation.sign(message)) for member in self.members.values())
        return Genesis(body, signatures)

    async def _start(self, member: ClusterMember) -> None:
        settings = Settings.model_validate({"org": member.org, "listen": member.listen, **self._settings})
        node = MemberNode(
            member.folder,
            settings,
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

    async def _stop(self, member: ClusterMember) -> None:
        node, run_task = member.up, member.work
        member.node = member.work = None
        assert run_task is not None, "a running member has a task"
        run_task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await run_task
        await node.close()

    async def _close(self) -> None:
        for member in self.running:
            await self._stop(member)
        self._scratch.cleanup()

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
