"""The event loop of transfers: after each block it reconciles the disk with the ledger.

One task runs `TransferEngine.run`, and each transfer has its own task. A restart needs no other recovery. An unexpected
error fails only the transfer in which it occurs.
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
from node.engine.transfer.failures import failure_reason, isolate_errors
from node.engine.transfer.fetching import FetchStatus, Stopped, VersionFetcher
from node.engine.transfer.library import Library
from node.engine.transfer.retirements import RetirementWatch
from node.engine.transfer.sealing import DataKeyOf, Sealing, Submit
from node.engine.transfer.serving import Server
from node.engine.transfer.target import DownloadTarget
from node.ledger.contracts import access, agreements, membership, privacy, replicas, sharing
from node.ledger.contracts.contract import touches

CONTRACTS_FOLLOWED = (access.NAME, agreements.NAME, membership.NAME, privacy.NAME, replicas.NAME, sharing.NAME)
"""Contracts whose changes may start or end a transfer."""
CONCURRENT_MAX = 4
"""The maximum number of concurrent transfers of each kind per data owner; further ones wait.

An offline or malicious owner therefore delays only its own data. The transport limits the requests per peer.
"""
POLL_S = 1.0
"""How often to check without new blocks, because grants can expire."""
PAUSE_S = 0.1
"""The pause after each pass, so that a burst of blocks causes only one more. Passes delay consensus votes."""
DISK_PAUSE_S = 5.0
"""Pause after a transfer fails with a disk error."""
_RETRIED_COPY_ERRORS = (CorruptSources, NoCopy, VaultError, OSError)


@dataclass(frozen=True, slots=True)
class TransferDependencies:
    """The parts of the member that the engine uses."""

    org: OrgId
    chain: Digest
    state: StateReader
    """Must not be the replica's cache, which mixes old and new values while a block is being written."""
    clock: Clock
    fetcher: Fetcher
    folder: Path
    """The vault's folder."""
    write: WriteFile
    vault: Callable[[], Vault]
    data_key_of: DataKeyOf
    may_seal: Callable[[access.Basis, int], bool]
    """Whether this member's own permits let a grant's recipient have keys."""
    data_private_keys: Callable[[], Sequence[bytes]]
    submit: Submit
    log: Callable[[str], None]
    replica_bytes: int
    is_behind: Callable[[], bool]
    """Whether this member's chain is known to be behind."""


class TransferEngine(Capability):
    """Runs one member's transfers, and serves those of other members."""

    def __init__(self, parts: TransferDependencies) -> None:
        self._log = parts.log
        self._vault = parts.vault
        self._downloads = Downloads(parts.folder, parts.write)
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
            parts.may_seal,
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
        self._fetcher = VersionFetcher(
            parts.org,
            parts.chain,
            parts.state,
            parts.clock,
            parts.fetcher,
            self._downloads,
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
        self.retirements = RetirementWatch(parts.state, parts.fetcher, parts.vault)
        self._fetches: dict[Digest, FetchStatus] = {}
        self._copying: set[tuple[str, int]] = set()
        self._block = asyncio.Event()
        self._fetch_started = asyncio.Event()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Wake the loop if the block may start or end a transfer."""
        if touches(writes, *CONTRACTS_FOLLOWED):
            self._wake()
        if touches(writes, sharing.NAME):
            self.retirements.on_registration()

    def served(self) -> Iterable[Served[Any]]:
        """Requests for datasets, their keys and their copies."""
        return self._server.served()

    async def run(self) -> None:
        """Run until cancelled. Raises `OSError` if the disk fails outside of a single transfer."""
        await asyncio.to_thread(self._fetcher.tidy)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.retirements.run())
            while True:
                # Take the event now, to notice a block that comes during the check.
                next_block = self._block
                self._fetch_started.clear()
                await self._sealing.seal_pending()
                await self._reconcile(group)
                # A new fetch does not wait for the next block.
                await _wait_for(self._fetch_started, PAUSE_S)
                await _wait_for(next_block)

    async def begin(self, download: Download) -> None:
        """Start a fetch that is on the ledger. Raises `OSError`, `VaultError`."""
        for existing in self._downloads.all():
            if existing.stopped and (existing.data, existing.version) == (download.data, download.version):
                await asyncio.to_thread(self._downloads.forget, existing.fetch)
        await asyncio.to_thread(self._downloads.keep, download)
        self._fetch_started.set()
        self._wake()

    async def arrivals(self) -> list[dict[str, Any]]:
        """The running, stopped and completed downloads, as `lepton data fetch --json` prints them."""
        in_progress = [self._describe(download) for download in self._downloads.all()]
        # Read these last, so that a download that completes meanwhile appears in both lists rather than in neither.
        completed = await asyncio.to_thread(self._received)
        completed_ids = {entry["fetch"] for entry in completed}
        return [*(entry for entry in in_progress if entry["fetch"] not in completed_ids), *completed]

    def downloading(self) -> set[Digest]:
        """The grants of the downloads that may still store rows."""
        return {download.basis for download in self._downloads.all() if not download.stopped}

    def _received(self) -> list[dict[str, Any]]:
        try:
            versions = self._vault().all_received()
        except VaultError as error:
            self._log(f"cannot list the downloaded datasets: {error}")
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
                **describe_target(None),
                "chunks": len(version.digests),
                "done": len(version.digests),
            }
            for version in versions
            if version.received is not None
        ]

    async def restore(self, name: str, number: int, on_start: Callable[[DownloadTarget], None]) -> Version:
        """Restore one of this member's versions from copies. Raises `NoCopy`, `Busy`, `OSError`.

        `on_start` is called with the download, for progress reports.
        """
        return await self._restorer.restore(name, number, on_start)

    def _wake(self) -> None:
        self._block.set()
        self._block = asyncio.Event()

    async def _reconcile(self, group: asyncio.TaskGroup) -> None:
        for download in self._downloads.all():
            in_progress = (progress.download.data for progress in self._fetches.values())
            if not download.stopped and download.fetch not in self._fetches and _has_slot(download.data, in_progress):
                self._fetches[download.fetch] = FetchStatus(download)
                group.create_task(self._fetch(self._fetches[download.fetch]))
        for key in await self._keeper.reconcile(self._copying):
            if key not in self._copying and _has_slot(key[0], (data for data, _ in self._copying)):
                self._copying.add(key)
                group.create_task(self._copy(*key))

    async def _fetch(self, progress: FetchStatus) -> None:
        download = progress.download
        name = f"version {download.version} of {download.data}"
        try:
            why = await self._why_stopped(progress, name)
            if why is None:
                self._log(f"downloaded {name} into the vault")
                return
            self._log(f"stopped downloading {name}: {why}")
            with isolate_errors(f"deleting {name}") as attempt:
                await asyncio.to_thread(self._fetcher.discard, download, why)
            if attempt.has_failed:
                # If the download could not be marked as stopped, the next pass starts it again.
                await asyncio.sleep(DISK_PAUSE_S)
        except OSError as error:
            self._log(f"retrying the download of {name} after a disk error: {error}")
            progress.state, progress.doing = "waiting", f"disk error: {error}"
            await asyncio.sleep(DISK_PAUSE_S)
        finally:
            del self._fetches[download.fetch]

    async def _why_stopped(self, progress: FetchStatus, name: str) -> str | None:
        """Run a fetch. Returns why it failed, or None if it is complete. Raises `OSError`."""
        try:
            with isolate_errors(f"fetching {name}", Stopped, VaultError, OSError) as attempt:
                await self._fetcher.run(progress)
        except (Stopped, VaultError) as stopped:
            return str(stopped)
        return None if attempt.error is None else failure_reason(attempt.error)

    async def _copy(self, data: str, number: int) -> None:
        """Fetch a copy, until it is complete or the ledger no longer asks for it."""
        work = asyncio.ensure_future(self._keeper.get(data, number))
        try:
            with isolate_errors(f"copying version {number} of {data}", *_RETRIED_COPY_ERRORS) as attempt:
                while not work.done() and (data, number) in self._keeper.wanted():
                    change = asyncio.ensure_future(self._changed())
                    await asyncio.wait((work, change), return_when=asyncio.FIRST_COMPLETED)
                    change.cancel()
                if work.done():
                    await work
                    self._log(f"stored a copy of version {number} of {data}")
        except _RETRIED_COPY_ERRORS as error:
            self._log(f"cannot copy version {number} of {data}, will retry: {error}")
            await asyncio.sleep(DISK_PAUSE_S)
        else:
            if attempt.error is not None:
                await self._keeper.decline(data, number, failure_reason(attempt.error))
                # Until the `drop` transaction is committed, the ledger still asks for the copy.
                await asyncio.sleep(DISK_PAUSE_S)
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)
            self._copying.discard((data, number))

    async def _changed(self) -> None:
        """Wait for the next block, for at most `POLL_S`."""
        await _wait_for(self._block)

    def _describe(self, download: Download) -> dict[str, Any]:
        progress = self._fetches.get(download.fetch)
        target = None if progress is None else progress.target
        state = "waiting" if progress is None else progress.state
        if download.stopped:
            state = "stopped"
        return {
            "fetch": download.fetch.hex(),
            "basis": download.basis.hex(),
            "data": download.data,
            "version": download.version,
            "operation": download.operation,
            "state": state,
            "doing": "" if progress is None else progress.doing,
            "why": download.stopped,
            **describe_target(target),
        }


def _has_slot(data: str, in_progress: Iterable[str]) -> bool:
    """Whether another transfer of this owner's data may start."""
    return sum(data_owner(other) == data_owner(data) for other in in_progress) < CONCURRENT_MAX


async def _wait_for(event: asyncio.Event, seconds_max: float = POLL_S) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds_max):
            await event.wait()


def describe_target(target: DownloadTarget | None) -> dict[str, Any]:
    """The progress of a download, for `--json`."""
    if target is None:
        return {"chunks": 0, "done": 0, "sources": [], "fault": ""}
    search = target.search
    sources = [source.org if source.via is None else f"{source.org} over {source.via}" for source in search.sources]
    return {"chunks": len(target.digests), "done": target.done, "sources": sources, "fault": search.fault}
