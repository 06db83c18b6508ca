"""Gives the training process the rows that the operator approved for a job: a file, a folder or a vault data set.

A data set in the vault is decrypted to an in-memory file, never to disk. The training process reads it through a
symbolic link, which is deleted when the job ends or the grant to train on the data is no longer valid. A folder of
images is decrypted to a folder in memory, which is deleted then too.
"""

import asyncio
import hmac
import os
import shutil
import tempfile
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from node.app.consent.datasets.exclusions import zeroed_hints
from node.app.consent.datasets.file_status import file_status
from node.app.consent.datasets.lineage import retiring_data_set
from node.app.consent.datasets.memory_folders import memory_folder
from node.app.consent.datasets.privacy_checks import why_inconsistent
from node.app.consent.datasets.rewritten import why_not_cellwise
from node.app.consent.datasets.status import Statuses
from node.app.consent.datasets.stored_tables import copy_version, selected_version, with_stored_encoding
from node.app.consent.entries.approvals import (
    OTHER_TERMS,
    approval_in,
    find_options,
    has_other_terms,
    name_of,
    terms_of,
)
from node.app.consent.entries.reapprovals import is_unconfirmed
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.gate import Gate
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.folder.commitments import (
    FileCommitment,
)
from node.app.folder.selections import SelectedDataSet, Selection, require_unchanged
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.base.limits import OPEN_BYTES_MAX
from node.base.machine import memory_file, seal_memory_file
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import Entropy, StateReader
from node.base.read_hints import zeroed_counts
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest
from node.core.permits import Kind, Name, Output, Refusal
from node.core.permits.status import Condition, DataStatus
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.exclusions import has_exclusions
from node.edge.vault.sources import IMAGES
from node.ledger.contracts import privacy, studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView, why_not_used
from node.ledger.system import later_ms

SPLIT_KEY_BYTES = 32
AWAITS_START_MS = 120_000
"""How long an approved job's data stays decrypted, and its worker running, if the job doesn't start."""


@dataclass(frozen=True, slots=True)
class _DecryptedFile:
    resources: ExitStack
    link: Path
    record: Path
    """The vault's record of its version."""
    root: Digest

    def close(self) -> None:
        self.resources.close()


class ApprovedRows:
    """Implements the training engine's `Rows` interface."""

    def __init__(
        self,
        gate: Gate,
        folder: Folder,
        state: StateReader,
        vault: Callable[[], Vault],
        record_use: Callable[[JobView], Awaitable[None]] | None = None,
    ) -> None:
        """`vault` opens the member's vault with its current data keys. `record_use` precedes each use."""
        self._record_use = record_use
        self._gate = gate
        self._org = gate.org
        self._folder = folder
        self._state = state
        self._vault = vault
        self._open: dict[Digest, _DecryptedFile] = {}
        self._checked: dict[Digest, tuple[int, int, int]] = {}
        """For each job with a plain file: the file's inode, size and mtime when its contents were last checked."""
        self._hints: dict[Digest, tuple[str, ...]] = {}
        """Those of the approval whose rows a job opened last."""
        self._awaited_until_ms: dict[Digest, int] = {}
        self._lock = threading.Lock()

    def why_not(self, job: JobView) -> str | None:
        """Why this member may not train, or None. Also uses the local clock, so that grants expire between blocks."""
        if left := [left.why for left in job.left_out if left.org == self._org]:
            return left[0]
        now_ms = later_ms(self._state, self._gate.clock.now().wall_ms)
        used = next((approval.used for approval in job.approvals if approval.org == self._org), ())
        refusal = why_not_used(self._state, used, self._org, job.terms.purpose, time_ms=now_ms)
        data_sets = [dataset.data for dataset in used]
        refusal = refusal or privacy.why_unpaid(self._state, data_sets, job.id, self._org)
        refusal = refusal or privacy.why_other_unit(self._state, data_sets, job.privacy_unit)
        if refusal is not None:
            return refusal.reason
        if self.status(Kind.JOB, job.id).condition is Condition.ENDED:
            return Refusal.DATA_ENDED.value
        return why_inconsistent(job) or self.why_refused(job)

    def why_refused(self, shown: JobView | studies.StudyView) -> str | None:
        """Why the journal contradicts a job or study, or None. Opening its rows also needs a permit in force."""
        journal = self._gate.journal.read()
        if has_other_terms(journal, shown):
            return OTHER_TERMS
        if approval_in(shown, self._org) is not None and journal.stop(name_of(shown)) is not None:
            return Refusal.STOPPED.value
        return None

    def status(self, kind: Kind, id_: Digest) -> DataStatus:
        """That of the data which this member has approved for a job or study."""
        return self._gate.status_of(Name.of(kind, id_))

    def is_unconfirmed(self, id_: Digest) -> bool:
        """Whether the ledger has this member's approval of an open job or study, but the journal has none in force."""
        return is_unconfirmed(Shown(self._org, self._state, self._gate.journal.read()), id_)

    def unwanted(self) -> list[Digest]:
        """The jobs, studies and task items whose data is still decrypted, but deleted, retired or no longer awaited."""
        return [
            id_
            for id_, opened in tuple(self._open.items())
            if self._is_gone(opened) or self._has_ended(id_) or self._has_waited(id_)
        ]

    def await_start(self, job: Digest) -> None:
        """Keep the data of an approval for a while, so that the worker which has checked it can go on to train."""
        self._awaited_until_ms[job] = self._gate.clock.now().mono_ms + AWAITS_START_MS

    async def path(self, job: Digest) -> Path:
        shown = training.job(view(self._state, training.CONTRACT), job)
        if shown is None:
            raise LearnerError(f"the ledger has no job {job.hex()[:16]}")
        # A script's last step and a `validate` query read the rows of a job whose permit has expired with it.
        output = Output.RESULT if shown.state is training.JobState.DONE else Output.INPUT
        path, selection = await self._open_rows(shown, output)
        self._hints[job] = selection.read_as
        if shown.active:
            await self.record_use(shown)
        return path

    def row_secret(self, query: Digest) -> bytes:
        """Seeds a query's random draws for this member's rows. It outlasts a restart and a rotation of keys."""
        return hmac.digest(self._gate.secret, b"lepton/row-draws\0" + query, "sha256")

    def data_tag(self, origin: Digest, sha256: Digest) -> int:
        """32 bits that identify a table in all versions of a study. The key keeps others from testing guesses of it."""
        tag = hmac.digest(self._gate.secret, b"lepton/data-tag\0" + origin + sha256, "sha256")
        return int.from_bytes(tag[:4], "big")

    async def record_use(self, job: JobView) -> None:
        """Add to the audit trail that a job or query reads rows, unless it is there. Raises `LearnerError`."""
        if self._record_use is not None:
            await self._record_use(job)

    async def selection(self, job: Digest) -> FileCommitment | SelectedDataSet | None:
        """The record of the approval on the ledger, or else of the last attempt. Raises `LearnerError`, `OSError`."""
        own = approval_in(training.job(view(self._state, training.CONTRACT), job), self._org)
        selection = await asyncio.to_thread(read_selection, self._folder, job, None if own is None else own.data)
        # A forged fingerprint must not make the job lose its hints.
        return selection or await asyncio.to_thread(read_selection, self._folder, job)

    async def read_as(self, job: Digest) -> tuple[str, ...]:
        """The hints with which the job reads its table. Raises `LearnerError`, `OSError`."""
        if (hints := self._hints.get(job)) is not None:
            return hints
        selection = await self.selection(job)
        return () if selection is None else selection.read_as

    async def study_table(self, study: studies.StudyView, advice: str = "") -> tuple[Path, tuple[str, ...]]:
        """The table that this member approved for a study, and the hints that its record implies.

        `advice` is that of `require_no_bypass`. Raises `LearnerError`, `OSError`.
        """
        path, selection = await self._open_rows(study, Output.INPUT, advice)
        return path, selection.read_as

    async def require_no_bypass(self, path: Path, declared: Sequence[str], advice: str = "") -> None:
        """Raise `LearnerError` if the file or folder has a copy of a version that a job or study could not use.

        `declared` are the data sets whose budgets the approval charges. Raises `OSError`.
        """

        def find_status() -> DataStatus:
            with stored_ledger(self._folder) as state:
                return file_status(Statuses(self._folder, self._org, state), self._vault(), path, declared, advice)

        if not has_exclusions(self._folder.vault) and not Statuses(self._folder, self._org, self._state).restricted():
            return
        status = await asyncio.to_thread(find_status)
        if not status.is_usable:
            raise LearnerError(status.reason)

    async def require_not_rewritten(self, chosen: SelectedDataSet) -> None:
        """Raise `LearnerError` if a private study cannot use this version. Raises `OSError`."""

        def check() -> None:
            records, name = (vault := self._vault()).records_of(chosen.data)
            if records is vault.records and (why := why_not_cellwise(vault, records.version(name, chosen.number))):
                raise LearnerError(why)

        try:
            await asyncio.to_thread(check)
        except VaultError as error:
            raise LearnerError(str(error)) from error

    async def excluded(self, data: str, path: Path, unit: str | None, read_as: Sequence[str]) -> int:
        """How many rows, or persons with a unit, were excluded from this version of a data set. Raises `OSError`."""
        hints = await asyncio.to_thread(lambda: zeroed_hints(self._vault(), data, path, unit, read_as))
        rows, persons = zeroed_counts(hints)
        return rows if unit is None else persons

    async def release(self, job: Digest) -> None:
        await asyncio.to_thread(self._release, job)

    async def close(self) -> None:
        """Release the data of all jobs."""
        for job in tuple(self._open):
            await self.release(job)

    async def choose(self, job: Digest, chosen: SelectedDataSet, *, as_utf_8: bool = False) -> Path:
        """Open a data set for a person's review, or a task that the gate allows. Raises `LearnerError`, `OSError`.

        `as_utf_8` converts a text file, for a reader that takes no hints. The file then has another digest.
        """
        await self.release(job)
        return await asyncio.to_thread(self._decrypted_path, job, chosen, as_utf_8=as_utf_8)

    async def hints(self, chosen: SelectedDataSet, read_as: Sequence[str]) -> tuple[str, ...]:
        """These hints with the version's encoding. Raises `LearnerError`, `OSError`."""
        try:
            return await asyncio.to_thread(lambda: with_stored_encoding(self._vault(), chosen, read_as))
        except VaultError as error:
            raise LearnerError(str(error)) from error

    def _is_gone(self, opened: _DecryptedFile) -> bool:
        return not opened.record.exists() or retiring_data_set(self._folder, opened.root) is not None

    def _has_ended(self, id_: Digest) -> bool:
        """Another member's opt-out comes without a block, at which a running job would notice it."""
        return any(self.status(kind, id_).condition is Condition.ENDED for kind in (Kind.JOB, Kind.STUDY))

    def _has_waited(self, job: Digest) -> bool:
        until_ms = self._awaited_until_ms.get(job)
        return until_ms is not None and self._gate.clock.now().mono_ms >= until_ms

    async def _open_rows(
        self, shown: JobView | studies.StudyView, output: Output, advice: str = ""
    ) -> tuple[Path, Selection]:
        """The only way to the rows of a job or study. The gate checks recipients when something is sent."""
        journal = self._gate.journal.read()
        name = name_of(shown)
        what = name.kind.name.lower()
        permit = journal.last(name)
        own = approval_in(shown, self._org)
        options = None if own is None else find_options(journal, shown.id, own.data)
        remedy = Message.of(
            "approve the {what} with a data file or data set: {command} {id}",
            what=what,
            command=Message.command(f"{what} approve"),
            id=shown.id.hex()[:16],
        )
        if permit is None or own is None or options is None:
            raise LearnerError(f"no data is selected for this {what}: " + remedy)
        status = self._gate.status_of(name)
        if refusal := self._gate.why_not(self._gate.use(name, terms_of(shown), output, status=status)):
            raise LearnerError(f"cannot use the data of this {what}: {refusal.value}")
        selection = options.selection
        if isinstance(selection, FileCommitment):
            path = await asyncio.to_thread(self._verified_path, shown.id, selection, what)
        else:
            path = await asyncio.to_thread(self._decrypted_path, shown.id, selection)
            selection = replace(selection, read_as=await self.hints(selection, selection.read_as))
        charged = [used.data for used in own.used if used.data in permit.data and permit.limit is not None]
        # Checked in every round, because the budget may be newer than the approval.
        await self.require_no_bypass(path, charged, advice)
        return path, selection

    def _verified_path(self, job: Digest, committed: FileCommitment, what: str) -> Path:
        """The path of a plain file or folder. Raises `LearnerError` if it has changed since the job was approved."""
        path = self._folder.root / committed.path
        if path.is_dir():
            # The approval used this path, and another would restart the worker.
            path = path.resolve()
        try:
            status = path.stat()
        except OSError as error:
            raise LearnerError(f"cannot read {path}: {error.strerror}") from error
        signature = (status.st_ino, status.st_size, status.st_mtime_ns)
        if path.is_dir() or self._checked.get(job) != signature:
            require_unchanged(path, committed, what)
            self._checked[job] = signature
        return path

    def _decrypted_path(self, job: Digest, chosen: SelectedDataSet, *, as_utf_8: bool = False) -> Path:
        with self._lock:
            self._awaited_until_ms.pop(job, None)
            opened = self._open.get(job)
            if opened is not None and chosen.root not in (None, opened.root):
                # A review of other data has used the same id.
                self._open.pop(job).close()
                opened = None
            if opened is not None and self._is_gone(opened):
                fate = "has persons who were excluded" if opened.record.exists() else "has been deleted from the vault"
                raise LearnerError(f"the version of {chosen.data} that was approved {fate}")
            if opened is None:
                opened = self._open[job] = _decrypt(self._vault, chosen, as_utf_8=as_utf_8)
            return opened.link

    def _release(self, job: Digest) -> None:
        self._checked.pop(job, None)
        self._hints.pop(job, None)
        self._awaited_until_ms.pop(job, None)
        with self._lock:
            opened = self._open.pop(job, None)
        if opened is not None:
            opened.close()


@contextmanager
def decrypted(vault: Vault, chosen: SelectedDataSet) -> Iterator[Path]:
    """Yield the path of a data set that is decrypted to memory. Raises `LearnerError`, `OSError`."""
    with closing(_decrypt(lambda: vault, chosen)) as opened:
        yield opened.link


def _decrypt(open_vault: Callable[[], Vault], chosen: SelectedDataSet, *, as_utf_8: bool = False) -> _DecryptedFile:
    """Decrypt the data set to a file in memory. Raises `LearnerError`, `OSError`."""
    try:
        vault = open_vault()
        records, name = vault.records_of(chosen.data)
        version = selected_version(vault, chosen)
        if version is None:
            raise LearnerError(f"the version of {chosen.data} that was approved is not in the vault")
        _require_usable(version, chosen)
        if version.kind == IMAGES:
            return _decrypt_folder(vault, version, name, records.record_path(version))
        file_name = _original_name(vault, version) if chosen.is_opaque else f"{name}.{version.kind}"
        descriptor = memory_file(name)
        if descriptor is None:
            raise LearnerError(
                f"cannot use {chosen.data}: on macOS, jobs and studies cannot read the vault, because its data is "
                "decrypted to in-memory files, which only Linux has. Approve with --data and an unencrypted file, "
                "or run the member on Linux"
            )
        with ExitStack() as stack:
            stack.callback(os.close, descriptor)
            with os.fdopen(os.dup(descriptor), "wb") as rows:
                copy_version(vault, version, rows, as_utf_8=as_utf_8)
            seal_memory_file(descriptor)
            directory = Path(tempfile.mkdtemp(prefix="lepton-rows-"))
            stack.callback(shutil.rmtree, directory, ignore_errors=True)
            link = directory / file_name
            # Only processes that may read the daemon's memory can open this, and it closes when the daemon exits.
            link.symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
            return _DecryptedFile(stack.pop_all(), link, records.record_path(version), version.root)
    except VaultError as error:
        raise LearnerError(str(error)) from error


def _decrypt_folder(vault: Vault, version: Version, name: str, record: Path) -> _DecryptedFile:
    """Decrypt a folder of images to memory. Raises `LearnerError`, `VaultError`, `OSError`."""
    with ExitStack() as stack:
        folder = stack.enter_context(memory_folder(version.plain_bytes)) / name
        folder.mkdir()
        vault.extract(version, folder)
        return _DecryptedFile(stack.pop_all(), folder, record, version.root)


def split_key(path: Path, entropy: Entropy) -> bytes:
    """This member's secret for choosing held-out rows, created on first start. Raises `OSError`."""
    try:
        return path.read_bytes()[:SPLIT_KEY_BYTES]
    except FileNotFoundError:
        key = entropy.bytes(SPLIT_KEY_BYTES)
        write_atomically(path, key, mode=PRIVATE_MODE)
        return key


def _original_name(vault: Vault, version: Version) -> str:
    """The name of a version's file, without any folders: another member may have chosen it."""
    name = next((Path(file.path).name for file in vault.files(version)), "")
    return name if name.strip(".") and "\0" not in name else f"{version.name}.{version.kind}"


def _require_usable(version: Version, chosen: SelectedDataSet) -> None:
    if not chosen.is_opaque and version.kind not in TABLE_KINDS.values():
        raise LearnerError(f"{version.data} has type {version.kind}, but training requires a table")
    if version.plain_bytes > OPEN_BYTES_MAX:
        raise LearnerError(
            f"{version.data} is too large to decrypt in memory ({version.plain_bytes} bytes, limit {OPEN_BYTES_MAX}): "
            "add a smaller version"
        )
