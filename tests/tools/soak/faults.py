"""Performs episodes of faults on running daemons, heals them, and waits until the ledger goes on.

The full disk is the process's own limit for the size of files (RLIMIT_FSIZE), set to nothing while it runs: every write
that makes a file longer fails, as on a full disk, without privileges and without harm to anybody else.
The hung disk is strace, which delays every sync of the daemon.
"""

import asyncio
import os
import resource
import sys
from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from itertools import product

import psutil

from node.app.folder.settings import Folder
from node.app.practice.processes import ClusterError, wipe
from node.base.types import OrgId
from node.edge.rpc import OperatorError
from node.edge.rpc.shapes import Status
from tests.tools.soak.diagnosis import Truth, diagnose
from tests.tools.soak.machines import Machines
from tests.tools.soak.operators import Operators
from tests.tools.soak.plan import Episode, Fault, FaultKind
from tests.tools.soak.wires import Wires
from tests.tools.strace import tracing

RECOVERED_S_MAX = 180.0
"""For the restart, the links, catching up and one block more, on a machine with other work."""
GIVES_UP_S_MAX = 30.0
"""A daemon whose disk is full ends within this."""
HANG_SYNCS = ("-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=600s")
POLL_S = 0.1
DISK_FULL_CODE = 1
KEYS = ("node", "tls", "data")


@dataclass(slots=True)
class Faults:
    """Strikes the members of one network."""

    cluster: Machines
    wires: Wires
    errors: list[str] = field(default_factory=list)
    """What did not go as it must, in words."""
    misdiagnoses: list[str] = field(default_factory=list)
    diagnoses: int = 0
    _truth: Truth = field(default_factory=Truth)

    async def suffer(self, episode: Episode) -> None:
        """Strike with each fault, check its diagnosis, wait, and heal the last one first. Raises `ClusterError`."""
        async with AsyncExitStack() as in_force:
            for fault in episode.faults:
                await in_force.enter_async_context(self._struck(fault, episode.number))
                await self._diagnose(f"during {fault} in episode {episode.number}", fault)
            await asyncio.sleep(episode.lasts_s)

    async def recover(self, episode: Episode) -> None:
        """Wait until all are linked, vote, and have a block after the faults. Raises `ClusterError`."""
        heights = await asyncio.gather(*map(self._height, self.cluster.orgs))

        def goes_on(status: Status) -> bool:
            is_linked = all(peer["connected"] for peer in status["peers"])
            return is_linked and status["votes"] and status["height"] > max(heights)

        await self.cluster.until(
            lambda statuses: all(map(goes_on, statuses.values())),
            f"all members to go on after episode {episode.number} ({episode})",
            RECOVERED_S_MAX,
        )

    async def check_all_is_well(self, episode: Episode) -> None:
        """Check that the diagnosis does not outlive the faults."""
        await self._diagnose(f"after episode {episode.number} ({episode})", episode.faults[-1])

    async def _diagnose(self, when: str, fault: Fault) -> None:
        """At one member that was struck, and at one that was not."""
        orgs = self.cluster.orgs
        struck = [org for org in orgs if org in fault.orgs]
        witnesses = [org for org in orgs if org not in fault.orgs and self._truth.answers(org)]
        for org in (*struck[:1], *witnesses[:1]):
            wrong = await diagnose(self.cluster, self._truth, org)
            self.misdiagnoses += [f"{when}: {error}" for error in wrong]
            self.diagnoses += 1

    def _struck(self, fault: Fault, number: int) -> AbstractAsyncContextManager[None]:
        match fault.kind:
            case FaultKind.KILL | FaultKind.MANY | FaultKind.WIPE | FaultKind.DISK_FULL:
                return self._ended(fault)
            case FaultKind.STOP:
                return self._paused(fault)
            case FaultKind.HUNG_DISK:
                return self._hung(*fault.orgs)
            case FaultKind.CLOCK:
                return self._stepped(*fault.orgs, fault.seconds)
            case FaultKind.ROTATE:
                return self._rotated(*fault.orgs, KEYS[number % len(KEYS)])
            case FaultKind.VISIT:
                return self._visited(*fault.orgs)
            case FaultKind.CUT | FaultKind.RESET | FaultKind.SLOW:
                return self._miswired(fault, [fault.orgs])
            case FaultKind.ISOLATE | FaultKind.SPLIT:
                others = [org for org in self.wires.addresses if org not in fault.orgs]
                return self._miswired(fault, product(fault.orgs, others))

    @asynccontextmanager
    async def _ended(self, fault: Fault) -> AsyncIterator[None]:
        for org in fault.orgs:
            if fault.kind is FaultKind.DISK_FULL:
                await self._fill(org)
            else:
                self.cluster.kill(org)
            if fault.kind is FaultKind.WIPE:
                wipe(Folder(self.cluster.folder(org)))
        self._truth.down |= set(fault.orgs)
        yield
        self._truth.down -= set(fault.orgs)
        for org in fault.orgs:
            self.cluster.launch(org)

    @asynccontextmanager
    async def _paused(self, fault: Fault) -> AsyncIterator[None]:
        for org in fault.orgs:
            self.cluster.pause(org)
            self._truth.paused.add(org)
        yield
        for org in fault.orgs:
            self.cluster.resume(org)
            self._truth.paused.remove(org)

    @asynccontextmanager
    async def _hung(self, org: OrgId) -> AsyncIterator[None]:
        async with tracing(self.cluster.pid(org), "-o", os.devnull, *HANG_SYNCS):
            self._truth.hung.add(org)
            yield
            self._truth.hung.remove(org)

    @asynccontextmanager
    async def _stepped(self, org: OrgId, step_s: float) -> AsyncIterator[None]:
        self.cluster.set_clock(org, step_s)
        self._truth.stepped.add(org)
        yield
        self.cluster.set_clock(org, 0)
        self._truth.stepped.remove(org)

    @asynccontextmanager
    async def _rotated(self, org: OrgId, key: str) -> AsyncIterator[None]:
        await self._operators().type(org, "keys", "rotate", key)
        yield

    @asynccontextmanager
    async def _visited(self, org: OrgId) -> AsyncIterator[None]:
        """The newcomer is killed as soon as `network leave` returns, so the others must no longer need it."""
        await self._operators().admit(org)
        yield
        await self.cluster.until(lambda statuses: statuses[org]["votes"], f"{org} to vote", RECOVERED_S_MAX, [org])
        await self._operators().type(org, "network", "leave", "--yes")
        self.cluster.forget(org)

    @asynccontextmanager
    async def _miswired(self, fault: Fault, ends: Iterable[tuple[OrgId, ...]]) -> AsyncIterator[None]:
        pairs = set(map(frozenset, ends)) - self._truth.cut
        for one, other in pairs:
            if fault.kind is FaultKind.SLOW:
                self.wires.slow(one, other, fault.seconds)
            elif fault.kind is FaultKind.RESET:
                self.wires.reset(one, other)
            else:
                self.wires.cut(one, other)
        if fault.kind is not FaultKind.SLOW:
            self._truth.cut |= pairs
        yield
        # That also heals the wires of an earlier fault, which ends at the same moment.
        self.wires.heal()
        self._truth.cut.clear()

    def _operators(self) -> Operators:
        return Operators(self.cluster, self._truth.unable(self.cluster.orgs))

    async def _fill(self, org: OrgId) -> None:
        """No file of the daemon can grow any more: it must end by itself, with the exit code of an error."""
        pid = self.cluster.pid(org)
        assert pid is not None, "only running daemons are struck"
        if sys.platform == "linux":
            # As is the whole soak, which reads /proc.
            psutil.Process(pid).rlimit(psutil.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
        loop = asyncio.get_running_loop()
        deadline = loop.time() + GIVES_UP_S_MAX
        while (code := self.cluster.ended(org)) is None:
            if loop.time() > deadline:
                self.errors.append(f"{org} did not end within {GIVES_UP_S_MAX:g} s of its disk being full")
                self.cluster.kill(org)
                return
            await asyncio.sleep(POLL_S)
        if code != DISK_FULL_CODE:
            self.errors.append(f"{org} ended with {code} when its disk was full, not with {DISK_FULL_CODE}")

    async def _height(self, org: OrgId) -> int:
        try:
            return int((await self.cluster.statuses([org]))[org]["height"])
        except ClusterError, OperatorError:
            return 0
