"""Distributes the files that a job names but the ledger doesn't hold: its program's source, and shared extra files.

Only the job's proposer serves them, and only to the job's participants. Other members don't serve their copies:
anyone could otherwise obtain a file by proposing a job that names its digest.
"""

import asyncio
import os
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final

import structlog

from node.app.consent.entries.approvals import has_other_terms
from node.app.consent.entries.job_claims import claim, has_known_terms, has_proposed
from node.app.consent.entries.purges import is_purged
from node.app.consent.lifecycle.store import JournalFile
from node.app.daemon.shared_store import SharedStore, shared_sizes
from node.app.folder.settings import Folder
from node.base.atomic_files import atomic_write
from node.base.messages import Message
from node.base.ports import BadChunk, BulkRefused, StateReader, Writes
from node.base.sandbox.bundle import SOURCE_BYTES_MAX
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest, Height, OrgId
from node.edge.rpc import OperatorRefusal
from node.engine.capability import Capability
from node.engine.exchange import PIECE_BYTES, Chunks, CorruptSources, Fetcher, File, Piece, Search, Served, Watch
from node.engine.training.consent import PURGED
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView

REFUSED_MS: Final = 3_000
"""How long to keep asking a proposer that is offline or refuses."""
FREE_BYTES_MIN: Final = 256 << 20
"""The disk space that a download must leave for the ledger."""


@dataclass(frozen=True, slots=True)
class JobFileRequest:
    """The chunks [start, stop) of a file. All chunks but the last have `PIECE_BYTES`."""

    TAG: ClassVar[str] = "JobFileRequest"
    job: Digest
    file: Digest
    start: int
    stop: int


class JobFiles(Capability):
    """Serves the files of this member's jobs, and downloads those of others when the operator asks."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        pending: StateReader,
        fetcher: Fetcher,
        journal: JournalFile,
    ) -> None:
        """`pending` is the state with this member's pending withdrawals."""
        self._org = org
        self._store = SharedStore(org, folder)
        self._journal = journal
        self._state = state
        self._pending = pending
        self._fetcher = fetcher
        self._changed: set[Digest] = set()
        self._wake = asyncio.Event()

    async def run(self) -> None:
        """File this member's proposals in the store, and delete the files that nothing can use any more."""
        while True:
            self._wake.clear()
            changed, self._changed = self._changed, set()
            try:
                stored = await asyncio.to_thread(self._store.jobs)
                await asyncio.to_thread(self._store.tidy, self._genuine_jobs({*stored, *changed}))
            except OSError as error:
                structlog.get_logger().warning("cannot clean up the shared files of jobs", error=str(error))
            await self._wake.wait()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Wake up if a job was proposed or has ended."""
        changed = [] if writes is None else self._jobs(training.changed_jobs(writes))
        self._changed.update(job.id for job in changed if not job.active)
        if writes is None or self._changed:
            self._wake.set()

    def served(self) -> Iterable[Served[Any]]:
        return [Served(JobFileRequest, self._why_not, self._chunks)]

    async def fetch(self, job: JobView, digest: Digest) -> None:
        """Download one of the job's files into the member's store. Raises `OperatorRefusal`."""
        sizes = shared_sizes(job)
        if digest.hex() not in sizes:
            raise OperatorRefusal(f"the job does not share a file with SHA-256 {digest.hex()}")
        if self._org not in job.terms.participants:
            raise OperatorRefusal("only the job's participants can download its program and files")
        try:
            if is_purged(self._journal.read(), job.id):
                raise OperatorRefusal(PURGED)
            await asyncio.to_thread(self._journal.reconcile, partial(claim, job))
            if not self._is_genuine(job):
                raise OperatorRefusal(
                    Message.of(
                        "this member's journal does not have the job as the ledger shows it; check with: "
                        "{lepton permit list}"
                    )
                )
            if await self._reuse(job, digest):
                return
            if job.proposer == self._org:
                raise OperatorRefusal("this member no longer has the job's shared files; propose the job again")
            path = await asyncio.to_thread(self._store.make_folder, job.id) / digest.hex()
            if (size := sizes[digest.hex()]) is None:
                source = File(JobFileRequest(job.id, digest, 0, 1), digest, SOURCE_BYTES_MAX)
                await self._download(job, source)
                with atomic_write(path) as file:
                    await asyncio.to_thread(file.write, source.content)
                return
            _require_space(path.parent, size)
            with atomic_write(path) as file:
                await self._download(job, _Download(job.id, digest, size, Path(file.name)))
                if await asyncio.to_thread(digest_of, Path(file.name)) != digest.hex():
                    raise OperatorRefusal(f"{job.proposer} sent a file that does not match the job's SHA-256")
        except OSError as error:
            raise OperatorRefusal(f"cannot store the job's file: {error}") from error

    async def _reuse(self, job: JobView, digest: Digest) -> bool:
        stored = self._genuine_jobs(await asyncio.to_thread(self._store.jobs))
        known = [other for other in stored if has_known_terms(self._journal.read(), other)]
        return await asyncio.to_thread(self._store.reuse, job, digest, known)

    def _is_genuine(self, job: JobView) -> bool:
        """Whether the journal agrees with the job's terms and proposer, which decide whose files it gets.

        A purged job gets none.
        """
        if is_purged(self._journal.read(), job.id):
            return False
        if job.proposer == self._org:
            return has_proposed(self._journal.read(), job)
        return not has_other_terms(self._journal.read(), job)

    def _genuine_jobs(self, ids: Iterable[Digest]) -> list[JobView]:
        return list(filter(self._is_genuine, self._jobs(ids)))

    def _jobs(self, ids: Iterable[Digest]) -> list[JobView]:
        jobs = (training.job(view(self._state, training.CONTRACT), id_) for id_ in ids)
        return [job for job in jobs if job is not None]

    async def _download(self, job: JobView, piece: Piece) -> None:
        if not piece.missing:
            return
        reasons: list[str] = []
        try:
            async with asyncio.timeout(None) as limit:

                def give_up(reason: str) -> None:
                    reasons.append(reason)
                    limit.reschedule(0)

                watch = Watch(unobtainable=give_up)
                search = Search(piece, lambda: [job.proposer], one_by_one=True, refused_ms=REFUSED_MS, watch=watch)
                await self._fetcher.fetch(search)
        except CorruptSources as error:
            raise OperatorRefusal(f"{job.proposer} sent a file that does not match the job: {error}") from error
        except TimeoutError as error:
            raise OperatorRefusal(
                f"cannot download the job's files from {job.proposer} ({'; '.join(reasons)}); try again later"
            ) from error

    def _why_not(self, peer: OrgId, request: JobFileRequest) -> str | None:
        job = training.job(view(self._pending, training.CONTRACT), request.job)
        if job is None or peer not in job.terms.participants:
            return "only the job's participants may fetch this"
        if job.proposer != self._org or request.file.hex() not in shared_sizes(job):
            return "this member does not share such a file for the job"
        if job.state in (JobState.REFUSED, JobState.WITHDRAWN):
            return f"the job was {job.state.name.lower()}"
        return None

    async def _chunks(self, peer: OrgId, request: JobFileRequest) -> Chunks:
        path, (job,) = self._store.path(request.job, request.file), self._jobs([request.job])
        try:
            if not await asyncio.to_thread(path.exists) and self._is_genuine(job):
                await self._reuse(job, request.file)
            count = _chunk_count((await asyncio.to_thread(path.stat)).st_size)
            if not 0 <= request.start < request.stop <= count:
                raise BulkRefused(f"the file has only {count} chunks")
            for index in range(request.start, request.stop):
                yield await asyncio.to_thread(_read_chunk, path, index)
        except OSError as error:
            raise BulkRefused("the proposer no longer has the file") from error


class _Download:
    """A `Piece` that is written to disk as it arrives. Only the complete file can be verified."""

    def __init__(self, job: Digest, digest: Digest, size: int, path: Path) -> None:
        self.missing = range(_chunk_count(size))
        self._job = job
        self._digest = digest
        self._size = size
        self._path = path

    def request(self, start: int, stop: int) -> JobFileRequest:
        return JobFileRequest(self._job, self._digest, start, stop)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        if len(message) != min(PIECE_BYTES, self._size - index * PIECE_BYTES):
            raise BadChunk("the file does not have the size that the job states")
        await asyncio.to_thread(self._write, index, bytes(message))
        return True

    def _write(self, index: int, chunk: bytes) -> None:
        with self._path.open("r+b") as file:
            file.seek(index * PIECE_BYTES)
            file.write(chunk)


def _require_space(folder: Path, size: int) -> None:
    if size + FREE_BYTES_MIN > (free := shutil.disk_usage(folder).free):
        raise OperatorRefusal(f"the job's file has {size >> 20} MiB, but {folder} has only {free >> 20} MiB free")


def _chunk_count(size: int) -> int:
    return -(-size // PIECE_BYTES)


def _read_chunk(path: Path, index: int) -> bytes:
    with path.open("rb") as file:
        return os.pread(file.fileno(), PIECE_BYTES, index * PIECE_BYTES)
