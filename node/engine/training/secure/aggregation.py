"""Runs the steps that only secure jobs have: masking, dealing and fetching shares, and recovering seeds."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from node.base.types import Digest, OrgId
from node.core.averaging.masking import Masker, Unmasker
from node.core.averaging.shares import SeedRecovery
from node.engine.exchange import Served, Watch
from node.engine.training.round_data import RunningRound
from node.engine.training.secure.holding import Holdings, secure_round
from node.engine.training.secure.keys import JobKeyStore
from node.engine.training.secure.pieces import RevealPiece, RevealRequest, SharesPiece, SharesRequest
from node.engine.training.secure.serving import ShareServer
from node.engine.training.short_ids import owns_files
from node.engine.training.task import REFUSED_MS, Member, Task
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobState, JobView
from node.ledger.contracts.training import job as read_job
from node.ledger.contracts.training.aggregation import BILLION
from node.ml.ports import LearnerError


class SecureAggregation:
    """One member's part in secure jobs. Methods may raise `LearnerError` and `OSError`."""

    def __init__(self, member: Member, keys: JobKeyStore, running: Mapping[tuple[Digest, int], RunningRound]) -> None:
        self._member = member
        self._keys = keys
        self._running = running
        self._holdings = Holdings(member.org, keys, member.store)
        self._server = ShareServer(member.org, member.state, self._holdings, running)

    def served(self) -> tuple[Served[Any], ...]:
        """The requests for shares."""
        return self._server.served()

    def notes(self) -> list[str]:
        """Warnings about the running rounds, for this member's status."""
        return [running.data.note for running in self._running.values() if running.data.note is not None]

    async def require_key(self, job: JobView) -> None:
        """Raise `LearnerError` if this member has lost its key for the job."""
        await asyncio.to_thread(self._keys.private_key, job.id, job.key_of(self._member.org))

    def ended_jobs(self, changed: Iterable[JobView] | None) -> list[Digest]:
        """The secure jobs among `changed` that have ended. With None, all jobs that have a key are checked."""
        if changed is None:
            stored = (read_job(view(self._member.state, CONTRACT), id_) for id_ in self._keys.jobs())
            # A ledger that is catching up may not have the job yet.
            changed = [job for job in stored if job is not None]
        return [
            job.id
            for job in changed
            if job.aggregation.secure and not job.active and job.state is not JobState.PROPOSED
        ]

    async def forget(self, job: Digest) -> None:
        """Delete the key, and the stored updates and shares, of a job that has ended."""
        ended = read_job(view(self._member.state, CONTRACT), job)
        try:
            await asyncio.to_thread(self._keys.delete, job)
            if ended is not None and owns_files(self._member.org, ended):
                await asyncio.to_thread(self._member.store.forget_inputs, job)
        except OSError as error:
            self._member.log(f"cannot delete the secrets of job {job.hex()[:16]}, which has ended: {error}")

    def masker(self, task: Task, seed: bytes) -> Masker:
        """The masker for an update with the secret `seed`. Blocking."""
        job, record, org = task.job, task.record, self._member.org
        return Masker(
            secure_round(job, record),
            org,
            self._holdings.own_seeds(job, record, seed),
            seed,
            weight=job.weight(org),
            exponent=record.exponent,
            max_update=job.aggregation.max_update_billionths / BILLION,
        )

    async def own_unmasker(self, task: Task, seed: bytes) -> Unmasker:
        """An unmasker for this member's own update with the secret `seed`."""
        org = self._member.org
        seeds = await asyncio.to_thread(self._holdings.own_seeds, task.job, task.record, seed)
        return Unmasker({org: seeds}, task.job.weight(org))

    async def deal(self, task: Task, seed: bytes) -> Digest:
        """Split the seeds of the update with the secret `seed`, and return the commitment to the shares."""
        job, record = task.job, task.record
        dealing = task.running.data.dealing = await asyncio.to_thread(self._holdings.deal, job, record, seed)
        for org in self._member.others(record.cohort):
            self._member.fetcher.ask_early(org, SharesRequest(job.id, record.training_round))
        return dealing.root

    async def fetch_shares(self, task: Task, dealer: OrgId) -> None:
        """Fetch this member's shares from a candidate, verify them and store them durably."""
        job, record, data = task.job, task.record, task.running.data
        if await self._holdings.held(job, record, data, dealer) is None:
            piece = SharesPiece(secure_round(job, record), dealer, self._member.org, _share_root(task, dealer))
            is_accused = any(complaint.member == dealer for complaint in record.missing)
            await self._member.fetch(job, piece, [dealer], task.watch, REFUSED_MS if is_accused else None)
            assert piece.dealt is not None
            await self._holdings.keep(job, data, dealer, piece.dealt)
        self._member.fetcher.ask_early(dealer, RevealRequest(job.id, record.training_round))

    async def recover_seeds(self, task: Task) -> None:
        """Reconstruct the seeds that unmask the sum, waiting for as long as shares are lacking.

        Raises `UnmaskError` if a contributor's shares are inconsistent.
        """
        job, record, data = task.job, task.record, task.running.data
        roots = {dealer: _share_root(task, dealer) for dealer in record.candidates}
        recovery = SeedRecovery(secure_round(job, record), roots)
        for revealed in await self._holdings.revealed(job, record, data):
            recovery.add(self._member.org, revealed)
        await self._collect(task, recovery)
        data.seeds = await asyncio.to_thread(recovery.seeds)

    def unmasker(self, task: Task) -> Unmasker:
        """The unmasker for the round's sum. `recover_seeds` must have succeeded."""
        seeds = task.running.data.seeds
        assert seeds is not None
        return Unmasker(seeds, sum(task.job.weight(org) for org in seeds))

    async def _collect(self, task: Task, recovery: SeedRecovery) -> None:
        """Ask all other contributors at once, so that those that are down cause no delay."""
        data, changed = task.running.data, asyncio.Event()
        awaited = set(self._member.others(task.record.candidates))

        def on_overdue(reason: str) -> None:
            data.note = (
                f"Round {task.record.training_round} cannot be unmasked until more contributors reveal their shares. "
                f"Waiting for: {', '.join(sorted(awaited))}."
            )

        async def ask(holder: OrgId) -> None:
            piece = RevealPiece(secure_round(task.job, task.record), holder, recovery, changed.set)
            watch = Watch(task.watch.arrived, task.watch.waiting, on_overdue)
            # The fetcher reports a holder that sends forged shares. Enough others may remain.
            with suppress(LearnerError):
                await self._member.fetch(task.job, piece, [holder], watch)
                awaited.discard(holder)
            changed.set()

        try:
            async with asyncio.TaskGroup() as group:
                requests = [group.create_task(ask(holder)) for holder in sorted(awaited)]
                while recovery.lacking:
                    await changed.wait()
                    changed.clear()
                for request in requests:
                    request.cancel()
        finally:
            data.note = None


def _share_root(task: Task, dealer: OrgId) -> Digest:
    root = task.job.share_root(task.record.training_round, dealer)
    assert root is not None, "the contract accepts no masked update without a commitment to its shares"
    return root
