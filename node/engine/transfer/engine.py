"""The event loop of transfers: after each block it compares the ledger with the disk, and starts missing transfers.

One task runs `TransferEngine.run`, and each transfer has a task of its own. So nothing else is needed after a restart.
An unexpected error fails only the transfer in which it occurs.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.base.ports import Clock, StateReader, Writes
from node.base.types import Digest, Height, OrgId, data_owner
from node.edge.vault import Copies, Download, Downloads, Envelopes, Vault, VaultError, Version
from node.edge.vault.records import WriteFile
from node.engine.capability import Capability
from node.engine.exchange import CorruptSources, Fetcher, Served
from node.engine.transfer.copies import CopyKeeper, NoCopy, Restorer
from node.engine.transfer.failures import isolated, log_failure
from node.engine.transfer.fetching import FetchStatus, Stopped, VersionFetcher
from node.engine.transfer.keys import Keys
from node.engine.transfer.library import Library
from node.engine.transfer.sealing import DataKeyOf, Sealing, Submit
from node.engine.transfer.serving import Server
from node.engine.transfer.target import Goal
from node.ledger.contracts import access, agreements, membership, replicas, sharing
from node.ledger.contracts.contract import touches

CONTRACTS_FOLLOWED = (access.NAME, agreements.NAME, membership.NAME, replicas.NAME, sharing.NAME)
"""Contracts whose changes may start or end a transfer."""
AT_ONCE_MAX = 4
"""Transfers of each kind at a time of one owner's data; the others wait their turn. So an owner that is away, or that
gives nothing on purpose, holds up its own alone. What is asked of one member at a time, the transport bounds."""
LOOK_S = 1.0
"""How often to check without new blocks, because rights can expire."""
PAUSE_S = 0.1
"""Pause after a check, so that many quick blocks cause only one: checks delay votes."""
DISK_PAUSE_S = 5.0
"""Pause after the disk refused a transfer."""


@dataclass(frozen=True, slots=True)
class TransferDependencies:
    """The parts of the member that the engine uses."""

    org: OrgId
    chain: Digest
    state: StateReader
    """Not the replica's cache: while a block is written, that mixes old values with new ones."""
    clock: Clock
    fetcher: Fetcher
    folder: Path
    """The vault's folder."""
    write: WriteFile
    vault: Callable[[], Vault]
    data_key_of: DataKeyOf
    data_private_keys: Callable[[], Sequence[bytes]]
    submit: Submit
    log: Callable[[str], None]
    replica_bytes: int
    is_behind: Callable[[], bool]
    """Whether this member's chain is known to be behind."""


class TransferEngine(Capability):
    """One member's transfers, and its answers to other members."""

    def __init__(self, parts: TransferDependencies) -> None:
        self._log = parts.log
        self._vault = parts.vault
        self._arrivals = Downloads(parts.folder, parts.write)
        copies = Copies(parts.folder, parts.write)
        library = Library(parts.org, parts.vault, copies)
        self._sealing = Sealing(
            parts.org,
            parts.chain,
            parts.state,
            parts.clock,
            library,
            Envelopes(parts.folder, parts.write),
            parts.vault,
            parts.data_key_of,
            parts.submit,
            parts.log,
        )
        self._server = Server(
            parts.org,
            parts.state,
            parts.clock,
            library,
            copies,
            self._sealing,
            parts.data_key_of,
            parts.is_behind,
        )
        received = Envelopes(parts.folder, parts.write, received=True)
        self._keys = Keys(parts.org, parts.state, parts.clock, parts.fetcher, received)
        self._fetcher = VersionFetcher(
            parts.org,
            parts.chain,
            parts.state,
            parts.clock,
            parts.fetcher,
            self._arrivals,
            self._keys,
            parts.vault,
            parts.data_private_keys,
            self._changed,
        )
        self._keeper = CopyKeeper(
            parts.org,
            parts.state,
            parts.fetcher,
            copies,
            library,
            parts.submit,
            bytes_max=parts.replica_bytes,
        )
        self._restorer = Restorer(parts.org, parts.state, parts.fetcher, library, parts.vault, parts.data_private_keys)
        self._fetches: dict[Digest, FetchStatus] = {}
        self._copying: set[tuple[str, int]] = set()
        self._getting: dict[tuple[Digest, int], str] = {}
        """The data sets whose keys are being fetched."""
        self._block = asyncio.Event()
        self._begun = asyncio.Event()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Look again if the block may start or end a transfer."""
        if touches(writes, *CONTRACTS_FOLLOWED):
            self._wake()

    def served(self) -> Iterable[Served[Any]]:
        """Data sets, their keys and their copies."""
        return self._server.served()

    async def run(self) -> None:
        """Run until cancelled. Raises `OSError` if the disk fails outside of a single transfer."""
        await asyncio.to_thread(self._fetcher.tidy)
        async with asyncio.TaskGroup() as group:
            while True:
                # Take the event now, to notice a block that comes during the check.
                coming = self._block
                self._begun.clear()
                await self._sealing.look()
                await self._look(group)
                # A new fetch does not wait for the next block.
                await _seen(self._begun, PAUSE_S)
                await _seen(coming)

    async def begin(self, arrival: Download) -> None:
        """Start a fetch that is on the ledger. Raises `OSError`, `VaultError`."""
        for known in self._arrivals.all():
            if known.stopped and (known.data, known.version) == (arrival.data, arrival.version):
                await asyncio.to_thread(self._arrivals.forget, known.fetch)
        await asyncio.to_thread(self._arrivals.keep, arrival)
        self._begun.set()
        self._wake()

    async def arrivals(self) -> list[dict[str, Any]]:
        """Others' data sets that are being fetched, stopped or complete, as `lepton data fetch --json` prints them."""
        under_way = [self._shown(arrival) for arrival in self._arrivals.all()]
        # Read these last: a data set that arrives meanwhile is then in both lists, and never in none.
        here = await asyncio.to_thread(self._received)
        come = {found["fetch"] for found in here}
        return [*(found for found in under_way if found["fetch"] not in come), *here]

    def _received(self) -> list[dict[str, Any]]:
        try:
            versions = self._vault().all_received()
        except VaultError as error:
            self._log(f"what was received cannot be listed: {error}")
            return []
        return [
            {
                "fetch": version.received.fetch.hex(),
                "basis": version.received.basis.hex(),
                "data": version.data,
                "version": version.number,
                "operation": version.received.operation,
                "state": "here",
                "doing": "",
                "why": "",
                **shown_goal(None),
                "chunks": len(version.digests),
                "done": len(version.digests),
            }
            for version in versions
            if version.received is not None
        ]

    async def restore(self, name: str, number: int, begun: Callable[[Goal], None]) -> Version:
        """Restore an own version from copies. `begun` is given its progress. Raises `NoCopy`, `Busy`, `OSError`."""
        return await self._restorer.restore(name, number, begun)

    def _wake(self) -> None:
        self._block.set()
        self._block = asyncio.Event()

    async def _look(self, group: asyncio.TaskGroup) -> None:
        for arrival in self._arrivals.all():
            under_way = (progress.arrival.data for progress in self._fetches.values())
            if not arrival.stopped and arrival.fetch not in self._fetches and _has_place(arrival.data, under_way):
                self._fetches[arrival.fetch] = FetchStatus(arrival)
                group.create_task(self._fetch(self._fetches[arrival.fetch]))
        for key in await self._keeper.look(self._copying):
            if key not in self._copying and _has_place(key[0], (data for data, _ in self._copying)):
                self._copying.add(key)
                group.create_task(self._copy(*key))
        for sealed, data in self._keys.lacking():
            if sealed not in self._getting and _has_place(data, self._getting.values()):
                self._getting[sealed] = data
                group.create_task(self._key(*sealed))

    async def _fetch(self, progress: FetchStatus) -> None:
        arrival = progress.arrival
        what = f"version {arrival.version} of {arrival.data}"
        try:
            why = await self._why_stopped(progress, what)
            if why is None:
                self._log(f"{what} is in the vault")
                return
            self._log(f"the transfer of {what} is stopped: {why}")
            with isolated(f"deleting {what}"):
                await asyncio.to_thread(self._fetcher.discard, arrival, why)
        except OSError as error:
            self._log(f"the transfer of {what} waits for the disk: {error}")
            progress.state, progress.doing = "waiting", f"the disk refuses: {error}"
            await asyncio.sleep(DISK_PAUSE_S)
        finally:
            del self._fetches[arrival.fetch]

    async def _why_stopped(self, progress: FetchStatus, what: str) -> str | None:
        """Run a fetch. Returns why it failed, or None if it is complete. Raises `OSError`."""
        try:
            await self._fetcher.run(progress)
        except (Stopped, VaultError) as stopped:
            return str(stopped)
        except OSError:
            raise
        except Exception as error:
            return log_failure(f"fetching {what}", error)
        return None

    async def _key(self, basis: Digest, number: int) -> None:
        """Fetch a sealed key before the data set is needed."""
        try:
            await self._keys.get(basis, number)
        except OSError as error:
            self._log(f"a key that was sealed to this member is not kept yet: {error}")
        except Exception as error:
            log_failure(f"the key of version {number} for grant {basis.hex()}", error)
            self._keys.skip(basis, number)
        finally:
            del self._getting[basis, number]

    async def _copy(self, data: str, number: int) -> None:
        """Fetch a copy, until it is complete or the ledger no longer asks for it."""
        work = asyncio.ensure_future(self._keeper.get(data, number))
        try:
            while not work.done() and (data, number) in self._keeper.wanted():
                change = asyncio.ensure_future(self._changed())
                await asyncio.wait((work, change), return_when=asyncio.FIRST_COMPLETED)
                change.cancel()
            if work.done():
                await work
                self._log(f"a copy of version {number} of {data} is kept here")
        except (CorruptSources, NoCopy, VaultError, OSError) as error:
            self._log(f"no copy of version {number} of {data} yet: {error}")
            await asyncio.sleep(DISK_PAUSE_S)
        except Exception as error:
            await self._keeper.decline(data, number, log_failure(f"copying version {number} of {data}", error))
            # Until that is in a block, the ledger still asks for the copy.
            await asyncio.sleep(DISK_PAUSE_S)
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)
            self._copying.discard((data, number))

    async def _changed(self) -> None:
        """Wait for the next block, or a little while."""
        await _seen(self._block)

    def _shown(self, arrival: Download) -> dict[str, Any]:
        progress = self._fetches.get(arrival.fetch)
        goal = None if progress is None else progress.goal
        state = "stopped" if arrival.stopped else "waiting" if progress is None else progress.state
        return {
            "fetch": arrival.fetch.hex(),
            "basis": arrival.basis.hex(),
            "data": arrival.data,
            "version": arrival.version,
            "operation": arrival.operation,
            "state": state,
            "doing": "" if progress is None else progress.doing,
            "why": arrival.stopped,
            **shown_goal(goal),
        }


def _has_place(data: str, under_way: Iterable[str]) -> bool:
    """Whether another transfer of this owner's data may start beside those under way."""
    return sum(data_owner(other) == data_owner(data) for other in under_way) < AT_ONCE_MAX


async def _seen(event: asyncio.Event, seconds_max: float = LOOK_S) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds_max):
            await event.wait()


def shown_goal(goal: Goal | None) -> dict[str, Any]:
    """The progress of a download, for `--json`."""
    if goal is None:
        return {"chunks": 0, "done": 0, "sources": [], "fault": ""}
    search = goal.search
    sources = [source.org if source.via is None else f"{source.org} over {source.via}" for source in search.sources]
    return {"chunks": len(goal.digests), "done": goal.done, "sources": sources, "fault": search.fault}
