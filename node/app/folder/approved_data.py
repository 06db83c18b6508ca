"""Gives the training process the rows that the operator approved for a job: a plain file, or a data set in the vault.

A data set of the vault is never decrypted to the disk, but to a file that exists only in memory. The training process
reads it through a symbolic link, which is deleted when the job ends, or the right to train on the data.
"""

import asyncio
import json
import os
import shutil
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from node.app.folder.commitments import FileCommitment, commit_file, committed_in, notes_in
from node.app.folder.settings import Folder
from node.base.documents import read_object
from node.base.machine import memory_file, seal_memory_file
from node.base.ports import Clock, Entropy, LearnerError, StateReader
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest, OrgId
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.vault import Vault, VaultError, Version
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView, why_not_used
from node.ledger.system import later_ms

OPEN_BYTES_MAX = 2 << 30
"""The maximum size of a data set that is decrypted to memory for a job."""
SPLIT_KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class Chosen:
    """A data set in the vault that the operator chose for a job."""

    data: str
    """`owner/name`."""
    number: int
    """The version's number in the vault."""
    root: Digest | None = None
    """The version's fingerprint, since its number may be another one after the vault was restored. None in old
    files."""
    notes: tuple[str, ...] = field(default=(), compare=False)
    """Remarks about the rows that the operator saw when approving the job."""


@dataclass(frozen=True, slots=True)
class _Open:
    descriptor: int
    link: Path


class ApprovedRows:
    """Implements the port `Rows` of training."""

    def __init__(
        self, org: OrgId, folder: Folder, state: StateReader, clock: Clock, vault: Callable[[], Vault]
    ) -> None:
        """`vault` opens the member's vault with its current data keys."""
        self._org = org
        self._folder = folder
        self._state = state
        self._clock = clock
        self._vault = vault
        self._open: dict[Digest, _Open] = {}
        self._checked: dict[Digest, tuple[int, int, int]] = {}
        """For each job with a plain file: the file's inode, size and time when its contents were last checked."""
        self._lock = threading.Lock()

    def why_not(self, job: JobView) -> str | None:
        """See `Rows`. Uses this machine's clock too, so that a right ends on time even if no block is made."""
        if left := [left.why for left in job.left_out if left.org == self._org]:
            return left[0]
        now_ms = later_ms(self._state, self._clock.now().wall_ms)
        used = next((approval.used for approval in job.approvals if approval.org == self._org), ())
        refusal = why_not_used(self._state, used, self._org, job.terms.purpose, time_ms=now_ms)
        return None if refusal is None else refusal.reason

    async def path(self, job: Digest) -> Path:
        """See `Rows`."""
        found = training.job(view(self._state, training.CONTRACT), job)
        approvals = () if found is None else found.approvals
        approved = next((approval.data for approval in approvals if approval.org == self._org), None)
        return await asyncio.to_thread(self._path, job, approved)

    async def release(self, job: Digest) -> None:
        """See `Rows`."""
        await asyncio.to_thread(self._release, job)

    async def close(self) -> None:
        """Release all."""
        for job in tuple(self._open):
            await self.release(job)

    async def choose(self, job: Digest, chosen: Chosen) -> Path:
        """Use this data set for the job. Returns the path for the learner. Raises `LearnerError`, `OSError`."""
        await self.release(job)
        return await asyncio.to_thread(self._opened, job, chosen)

    async def keep(self, job: Digest, chosen: Chosen) -> None:
        """Write the choice to a file, for later starts of the daemon. Raises `OSError`."""
        root = None if chosen.root is None else chosen.root.hex()
        content = json.dumps(
            {"data": chosen.data, "number": chosen.number, "root": root, "notes": chosen.notes}
        ).encode()
        place = self._folder.approvals
        await asyncio.to_thread(make_private_folder, place)
        await asyncio.to_thread(put_by, place, job)
        await asyncio.to_thread(write_atomically, place / f"{job.hex()}.json", content, mode=PRIVATE_MODE)

    def _path(self, job: Digest, approved: Digest | None) -> Path:
        found = chosen_for(self._folder.approvals, job, approved)
        match found:
            case None:
                raise LearnerError("no data are chosen for this job: approve it with some")
            case FileCommitment():
                return self._approved(job, found)
            case Chosen():
                return self._opened(job, found)

    def _approved(self, job: Digest, committed: FileCommitment) -> Path:
        """The path of a plain file. Raises `LearnerError` if it has changed since the job was approved."""
        path = self._folder.root / committed.path
        try:
            found = path.stat()
            facts = (found.st_ino, found.st_size, found.st_mtime_ns)
            if self._checked.get(job) != facts:
                if commit_file(path, committed.path, committed.salt) != committed:
                    raise LearnerError(f"{committed.path} was changed since it was approved for this job: put it back")
                self._checked[job] = facts
        except OSError as error:
            raise LearnerError(f"{path} cannot be read: {error.strerror}.") from error
        return path

    def _opened(self, job: Digest, chosen: Chosen) -> Path:
        with self._lock:
            known = self._open.get(job)
            if known is None:
                known = self._open[job] = self._decrypted(chosen)
            return known.link

    def _decrypted(self, chosen: Chosen) -> _Open:
        """Decrypt the data set to a file in memory. Raises `LearnerError`, `OSError`."""
        try:
            vault = self._vault()
            records, name = vault.records_of(chosen.data)
            version = records.version(name, chosen.number) if chosen.root is None else records.find(name, chosen.root)
            if version is None:
                raise LearnerError(f"the version of {chosen.data} that was approved for this job is not in the vault")
            _require_table(version)
            descriptor = memory_file(name)
            if descriptor is None:
                raise LearnerError(
                    "a data set is opened in memory alone, and this system has no files there: approve the job with a "
                    "plain file of the member's folder, or run the member on Linux"
                )
            try:
                with vault.open(version) as source, os.fdopen(os.dup(descriptor), "wb") as rows:
                    shutil.copyfileobj(source, rows, 1 << 20)
                seal_memory_file(descriptor)
                place = Path(tempfile.mkdtemp(prefix="lepton-rows-"))
                link = place / f"{name}.{version.kind}"
                # Only processes that may read the daemon's memory can open this, and it ends with the daemon.
                link.symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
            except BaseException:
                os.close(descriptor)
                raise
        except VaultError as error:
            raise LearnerError(str(error)) from error
        return _Open(descriptor, link)

    def _release(self, job: Digest) -> None:
        self._checked.pop(job, None)
        with self._lock:
            known = self._open.pop(job, None)
        if known is not None:
            os.close(known.descriptor)
            shutil.rmtree(known.link.parent, ignore_errors=True)


def split_key(path: Path, entropy: Entropy) -> bytes:
    """This member's secret for choosing held-out rows, made at the first start. Raises `OSError`."""
    try:
        return path.read_bytes()[:SPLIT_KEY_BYTES]
    except FileNotFoundError:
        key = entropy.bytes(SPLIT_KEY_BYTES)
        write_atomically(path, key, mode=PRIVATE_MODE)
        return key


def chosen_for(approvals: Path, job: Digest, approved: Digest | None = None) -> FileCommitment | Chosen | None:
    """What the operator chose for the job. If there were several approvals, `approved` says which one is on the ledger.

    Raises `LearnerError` if the file with the choice is damaged.
    """
    earlier = None if approved is None else _noted(approvals, _name_of(job, approved))
    return earlier or _noted(approvals, job.hex())


def put_by(approvals: Path, job: Digest) -> None:
    """Rename the file with the job's last choice before a new one is written.

    It is still needed if the approval with the last choice gets into a block.

    Raises `OSError`, `LearnerError`.
    """
    known = _noted(approvals, job.hex())
    data = known.commitment if isinstance(known, FileCommitment) else None if known is None else known.root
    if data is not None:
        (approvals / f"{job.hex()}.json").replace(approvals / f"{_name_of(job, data)}.json")


def _name_of(job: Digest, data: Digest) -> str:
    return f"{job.hex()}-{data.hex()}"


def _noted(approvals: Path, name: str) -> FileCommitment | Chosen | None:
    """Read a choice; None if there is no such file. Raises `LearnerError` if it is damaged."""
    path = approvals / f"{name}.json"
    try:
        content = read_object(path.read_bytes())
        if "number" not in content:
            return committed_in(content)
        root = content.get("root")
        chosen = None if root is None else Digest(bytes.fromhex(root))
        return Chosen(str(content["data"]), int(content["number"]), chosen, notes_in(content))
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError) as error:
        raise LearnerError(
            f"{path} says which rows are for this job, and is damaged: restore it from a backup, or delete it and "
            "approve the job again"
        ) from error


def _require_table(version: Version) -> None:
    if version.kind not in TABLE_KINDS.values():
        raise LearnerError(f"{version.data} is of the kind {version.kind}; models are trained on tables")
    if version.plain_bytes > OPEN_BYTES_MAX:
        raise LearnerError(
            f"{version.data} has {version.plain_bytes} bytes, {OPEN_BYTES_MAX} at most are opened in memory for a job: "
            "add a smaller version"
        )
