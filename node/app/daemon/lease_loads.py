"""Reports the CPU and memory use of a lease to its holder, and asks the providers of this member's own leases.

Only the holder's tasks run in a lease, and never on the provider's data. So the load reveals nothing about its rows.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from node.base.codec import DecodeError, decode, encode
from node.base.ports import BadChunk, LinkError, StateReader
from node.base.types import Digest, OrgId
from node.edge.rpc.compute_shapes import LeaseLoad
from node.engine.capability import Capability
from node.engine.exchange import Chunks, Fetcher, Served
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view

ASK_S_MAX: Final = 4.0
"""A provider's first measurement takes a second."""
REPLY_BYTES_MAX: Final = 16


@dataclass(frozen=True, slots=True)
class LeaseLoadRequest:
    """Requests the current `ReportedLoad` of a lease."""

    TAG: ClassVar[str] = "LeaseLoadRequest"
    lease: Digest


@dataclass(frozen=True, slots=True)
class ReportedLoad:
    """What the items in a lease use."""

    millicores: int
    memory_mb: int


class LeaseLoads(Capability):
    """Serves and sends `LeaseLoadRequest`."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        fetcher: Fetcher,
        pool_load: Callable[[str], Awaitable[tuple[float, int]]],
    ) -> None:
        """`pool_load` measures the cores and the bytes of memory that a pool uses."""
        self._org = org
        self._book = view(state, resources.NAME)
        self._fetcher = fetcher
        self._pool_load = pool_load

    def served(self) -> Iterable[Served[Any]]:
        return [Served(LeaseLoadRequest, self._why_not, self._answer)]

    async def held(self) -> dict[str, LeaseLoad]:
        """The load of each lease that this member holds, by its id. One whose provider doesn't answer is left out."""
        providers = {
            id_: lease.provider
            for id_, lease in resources.all_lent(self._book)
            if lease.holder == self._org and lease.provider is not None and lease.amount.cpu
        }
        loads = await asyncio.gather(*(self._ask(provider, id_) for id_, provider in providers.items()))
        return {id_.hex(): load for id_, load in zip(providers, loads, strict=True) if load is not None}

    async def _ask(self, provider: OrgId, id_: Digest) -> LeaseLoad | None:
        for source in self._fetcher.sources([provider])[:1]:
            with suppress(LinkError, BadChunk, DecodeError, TimeoutError):
                async with asyncio.timeout(ASK_S_MAX):
                    reply = await self._fetcher.ask(source, LeaseLoadRequest(id_), REPLY_BYTES_MAX)
                load = decode(ReportedLoad, reply)
                if load.millicores >= 0 and load.memory_mb >= 0:
                    return {"cores": load.millicores / 1000, "memory_mb": load.memory_mb}
        return None

    def _why_not(self, asker: OrgId, request: LeaseLoadRequest) -> str | None:
        lease = resources.lease(self._book, request.lease)
        if lease is None or lease.provider != self._org or lease.holder != asker:
            return "only the holder of a lease at this member may ask for its load"
        return None

    async def _answer(self, asker: OrgId, request: LeaseLoadRequest) -> Chunks:
        cores, memory_bytes = await self._pool_load(request.lease.hex())
        yield encode(ReportedLoad(round(cores * 1000), memory_bytes // 1_000_000))
