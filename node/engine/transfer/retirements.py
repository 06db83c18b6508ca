"""Learns which fetched versions their owners have retired. The ledger doesn't show that, so the owners are asked.

The question is an ordinary request for a version's digests, which every release refuses once the version is retired.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from node.base.ports import StateReader
from node.base.types import Digest
from node.core.permits import Refusal
from node.edge.vault import Vault, Version
from node.engine.exchange import Fetcher
from node.engine.transfer.failures import isolate_errors
from node.engine.transfer.fetching import agreed_refusal
from node.engine.transfer.requests import DigestsRequest, Fetching
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

INTERVAL_S: Final = 300.0
"""An opt-out that spares the latest version changes nothing on the ledger."""


class RetirementWatch:
    """Asks about all versions in each interval, and about a data set's as soon as it gets a new version."""

    def __init__(self, state: StateReader, fetcher: Fetcher, vault: Callable[[], Vault]) -> None:
        self._state = state
        self._fetcher = fetcher
        self._vault = vault
        self._newest: dict[Digest, int] = {}
        """By the fingerprint of a fetched version, its data set's newest number when the owner was last asked."""
        self._registered = asyncio.Event()

    def on_registration(self) -> None:
        """Call it if a block may have added a version."""
        self._registered.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_S):
                    await self._follow_registrations()
            with isolate_errors("asking which fetched versions are retired"):
                await self.ask(everything=True)

    async def ask(self, *, everything: bool) -> None:
        """Raises `OSError`."""
        versions, _ = await asyncio.to_thread(self._vault().look)
        for version in versions:
            if version.received is None:
                continue
            newest = sharing.data_set(view(self._state, sharing.NAME), version.data)
            number = 0 if newest is None else newest.number
            if everything or number > self._newest.get(version.root, version.number):
                await self._ask_owner(version, version.received.fetch)
                self._newest[version.root] = number

    async def _follow_registrations(self) -> None:
        while True:
            await self._registered.wait()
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
