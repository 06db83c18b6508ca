"""The two ways to run the members of a `Network`: in this process on a `Cluster`, or on a `ProcessCluster`.

In both, a member has a complete folder, an operator socket and a join port, so the same client calls work.
"""

import asyncio
import itertools
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Protocol

import structlog

from node.app.daemon.join_port import join_port
from node.app.folder.settings import Folder
from node.app.practice.processes import ClusterError, ProcessCluster
from node.base.types import Parameters, chain_id
from node.edge.storage import FileVoteLog
from node.testing.cluster import Cluster
from node.testing.settings_file import update_settings


class Host(Protocol):
    """Starts and stops members. Each has the folder `root / org`."""

    root: Path

    async def start(self) -> None:
        """Found the network, start the founders, and wait until they are connected."""
        ...

    async def close(self) -> None:
        """Stop all members, even after a failed start."""
        ...

    async def create(self, org: str) -> None:
        """Create the folder of an organisation that belongs to no network yet."""
        ...

    async def launch(self, org: str) -> None:
        """Start a member from its folder. It may not answer yet."""
        ...

    async def stop(self, org: str) -> None:
        """Shut a member down."""
        ...

    async def kill(self, org: str) -> None:
        """Crash a member."""
        ...

    def isolate(self, groups: Sequence[Collection[str]]) -> None:
        """Cut exactly the links that leave one of these groups."""
        ...

    async def raise_failure(self, orgs: Collection[str]) -> None:
        """Raise an error if one of these members, which should be running, has crashed."""
        ...


class InProcessHost:
    """Runs the members on the current event loop, over in-memory links. Implements `Host`."""

    def __init__(
        self, root: Path, orgs: Sequence[str], settings: Mapping[str, Any], parameters: Parameters | None
    ) -> None:
        self.root = root
        # The empty tables replace the cluster's own defaults with the daemon's.
        settings = {"snapshots": {}, "vault": {}, **settings}
        self._cluster = Cluster(orgs, network="memory", parameters=parameters, settings=settings, folder=root)
        self._log_level = settings.get("log_level", "info")
        self._stack = AsyncExitStack()
        self._ports: dict[str, AsyncExitStack] = {}

    async def start(self) -> None:
        if not structlog.is_configured():
            structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(self._log_level))
            self._stack.callback(structlog.reset_defaults)
        for member in self._cluster.members.values():
            await asyncio.to_thread(member.write_keys)
            self._cluster.write_genesis(member.org)
            FileVoteLog.create(member.folder.votes, chain_id(self._cluster.genesis.body))
        await self._stack.enter_async_context(self._cluster)
        for member in self._cluster.running:
            await self._open_ports(member.org)

    async def close(self) -> None:
        await self._stack.aclose()

    async def create(self, org: str) -> None:
        self._cluster.create(org)

    async def launch(self, org: str) -> None:
        await self._cluster.restart(org)
        await self._open_ports(org)

    async def stop(self, org: str) -> None:
        await self._ports.pop(org).aclose()
        await self._cluster.kill(org)

    async def kill(self, org: str) -> None:
        """The same as `stop`, because only a process can end in the middle of a write."""
        await self.stop(org)

    def isolate(self, groups: Sequence[Collection[str]]) -> None:
        links = self._cluster.memory
        assert links is not None, "the cluster uses the in-memory network"
        for one, other in itertools.combinations(self._cluster.members, 2):
            if any((one in group) != (other in group) for group in groups):
                links.block(one, other, control=True, bulk=True)
            else:
                links.unblock(one, other)

    async def raise_failure(self, orgs: Collection[str]) -> None:
        await self._cluster.raise_failure()

    async def _open_ports(self, org: str) -> None:
        member = self._cluster[org]
        settings = self._cluster.settings_of(member)
        ports = await self._stack.enter_async_context(AsyncExitStack())
        self._ports[org] = ports
        await ports.enter_async_context(member.serving())
        await ports.enter_async_context(join_port(member.up, member.folder, settings, self._cluster.genesis.body))


class DaemonHost:
    """Runs each member as `lepton run`, over gRPC with TLS on loopback ports. Implements `Host`."""

    def __init__(
        self, root: Path, orgs: Sequence[str], settings: Mapping[str, Any], parameters: Parameters | None
    ) -> None:
        self.root = root
        self._cluster = ProcessCluster(root, orgs)
        self._settings = settings
        self._parameters = parameters

    async def start(self) -> None:
        await asyncio.to_thread(self._cluster.found, "test", self._parameters)
        for org in self._cluster.orgs:
            update_settings(Folder(self.root / org), self._settings)
        await self._cluster.start()

    async def close(self) -> None:
        await asyncio.to_thread(self._cluster.stop)

    async def create(self, org: str) -> None:
        await asyncio.to_thread(self._cluster.create, org)
        update_settings(Folder(self.root / org), self._settings)

    async def launch(self, org: str) -> None:
        self._cluster.launch(org)

    async def stop(self, org: str) -> None:
        await asyncio.to_thread(self._cluster.end, org)

    async def kill(self, org: str) -> None:
        self._cluster.kill(org)

    def isolate(self, groups: Sequence[Collection[str]]) -> None:
        if groups:
            raise ClusterError(
                "real daemons cannot be partitioned, because their links are the operating system's. "
                "Create the network without daemons=True, or stop or kill the members instead"
            )

    async def raise_failure(self, orgs: Collection[str]) -> None:
        for org in orgs:
            if (code := self._cluster.ended(org)) is not None:
                raise ClusterError(
                    f"{org}'s daemon exited with code {code}; last log lines:\n{self._cluster.log_tail(org)}"
                )
