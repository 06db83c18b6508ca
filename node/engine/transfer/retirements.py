"""Learns which fetched versions their owners have retired. The ledger doesn't show that, so the owners are asked.

The question is an ordinary request for a version's digests, which every release refuses once the version is retired.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import Refusal
from node.core.transfer import ChunkSource
from node.edge.vault import Vault, Version
from node.engine.exchange import Fetcher
from node.engine.transfer.failures import isolate_errors
from node.engine.transfer.fetching import agreed_refusal
from node.engine.transfer.requests import DigestsRequest, Fetching
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

INTERVAL_S: Final = 60.0
"""An opt-out that spares the latest version changes nothing on the ledger."""
LINKS_POLL_S: Final = 1.0


class RetirementWatch:
    """Asks in each interval, when a data set gets a new version, and when an owner comes within reach.

    The last covers a restart of either member, during which the owner may have retired a version.
    """

    def __init__(self, state: StateReader, fetcher: Fetcher, vault: Callable[[], Vault]) -> None:
        self._state = state
        self._fetcher = fetcher
        self._vault = vault
        self._newest: dict[Digest, int] = {}
        """By the fingerprint of a fetched version, its data set's newest number when the owner was last asked."""
        self._registered = asyncio.Event()
        self._owners: list[OrgId] = []
        """Those of the fetched versions."""
        self._sources: set[ChunkSource] = set()
        """The ways to reach them, as last seen."""

    def on_registration(self) -> None:
        """Call it if a block may have added a version."""
        self._registered.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            with isolate_errors("asking which fetched versions are retired"):
                await self.ask(everything=True)
            with suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_S):
                    await self._follow_changes()

    async def ask(self, *, everything: bool) -> None:
        """Raises `OSError`."""
        versions, _ = await asyncio.to_thread(self._vault().look, own=False)
        self._owners = sorted({version.owner for version in versions if version.received is not None})
        if everything:
            self._sources = set(self._fetcher.sources(self._owners))
        for version in versions:
            if version.received is None:
                continue
            newest = sharing.data_set(view(self._state, sharing.NAME), version.data)
            number = 0 if newest is None else newest.number
            if everything or number > self._newest.get(version.root, version.number):
                await self._ask_owner(version, version.received.fetch)
                self._newest[version.root] = number

    async def _follow_changes(self) -> None:
        """Returns once there is a new way to reach an owner."""
        while (sources := set(self._fetcher.sources(self._owners))) <= self._sources:
            self._sources = sources
            with suppress(TimeoutError):
                async with asyncio.timeout(LINKS_POLL_S if self._owners else None):
                    await self._registered.wait()
            if self._registered.is_set():
                self._registered.clear()
                with isolate_errors("asking which fetched versions are retired"):
                    await self.ask(everything=False)

    async def _ask_owner(self, version: Version, fetch: Digest) -> None:
        records = self._vault().received(version.owner)
        if await asyncio.to_thread(records.is_retired_by_owner, version.name, version.root):
            return
        request = DigestsRequest(Fetching(fetch))
        reasons = await self._fetcher.refusals(version.owner, request, 32 * len(version.digests))
        if agreed_refusal(reasons) is Refusal.DATA_RETIRED:
            await asyncio.to_thread(records.mark_retired_by_owner, version)
