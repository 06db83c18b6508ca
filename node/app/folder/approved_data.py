"""Gives the training process the rows that the operator approved for a job: a file, a folder or a vault data set.

A data set in the vault is decrypted to an in-memory file, never to disk. The training process reads it through a
symbolic link, which is deleted when the job ends or the grant to train on the data is no longer valid.
"""

import asyncio
import os
import shutil
import tempfile
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from node.app.folder.approved_terms import why_other_terms
from node.app.folder.commitments import (
    FileCommitment,
    commit_data,
    encode_record,
    parse_commitment,
    parse_lists,
    read_record,
)
from node.app.folder.data_links import is_output, relative_name
from node.app.folder.exclusions import is_rewritten, require_no_retired_copy, why_paused, zeroed_hints
from node.app.folder.privacy_checks import require_no_budgeted_copy, why_inconsistent
from node.app.folder.settings import Folder
from node.base.machine import memory_file, seal_memory_file
from node.base.ports import Clock, Entropy, StateReader
from node.base.read_hints import zeroed_counts
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest, OrgId
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.exclusions import has_exclusions, retired_by
from node.edge.vault.sources import IMAGES
from node.ledger.contracts import privacy, studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Approval, JobView, why_not_used
from node.ledger.system import later_ms
from node.ml.ports import LearnerError
from node.programs.data_folder import DataFolderError

OPEN_BYTES_MAX = 2 << 30
"""The maximum size of a data set that is decrypted to memory for a job."""
SPLIT_KEY_BYTES = 32
_ENDED = ".ended"


@dataclass(frozen=True, slots=True)
class SelectedDataSet:
    """A data set in the vault that the operator chose for a job."""

    data: str
    """`owner/name`."""
    number: int
    """The version's number in the vault."""
    root: Digest | None = None
    """The version's fingerprint, since version numbers can change when the vault is restored. None in old files."""
    notes: tuple[str, ...] = field(default=(), compare=False)
    """Warnings about the rows that the operator saw when approving the job."""
    is_opaque: bool = False
    """Whether the job's program reads the file itself. It may then be any file, and it keeps its original name."""
    read_as: tuple[str, ...] = field(default=(), compare=False)
    """The `--read-as` hints with which the job reads the table."""


@dataclass(frozen=True, slots=True)
class _DecryptedFile:
    descriptor: int
    link: Path
    record: Path
    """The vault's record of its version."""
    root: Digest

    def close(self) -> None:
        os.close(self.descriptor)
        shutil.rmtree(self.link.parent, ignore_errors=True)


class ApprovedRows:
    """Implements the training engine's `Rows` interface."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        clock: Clock,
        vault: Callable[[], Vault],
        record_use: Callable[[JobView], Awaitable[None]] | None = None,
    ) -> None:
        """`vault` opens the member's vault with its current data keys. `record_use` precedes each use."""
        self._record_use = record_use
        self._org = org
        self._folder = folder
        self._state = state
        self._clock = clock
        self._vault = vault
        self._open: dict[Digest, _DecryptedFile] = {}
        self._checked: dict[Digest, tuple[int, int, int]] = {}
        """For each job with a plain file: the file's inode, size and mtime when its contents were last checked."""
        self._records: dict[tuple[str, Digest], Path] = {}
        """The vault's records of versions that were found, by data set and fingerprint."""
        self._selected: dict[Digest, SelectedDataSet | FileCommitment] = {}
        """For each job or study, the record of the approval on the ledger."""
        self._lock = threading.Lock()

    def why_not(self, job: JobView) -> str | None:
        """Why this member may not train, or None. Also uses the local clock, so that grants expire between blocks."""
        if left := [left.why for left in job.left_out if left.org == self._org]:
            return left[0]
        now_ms = later_ms(self._state, self._clock.now().wall_ms)
        used = next((approval.used for approval in job.approvals if approval.org == self._org), ())
        refusal = why_not_used(self._state, used, self._org, job.terms.purpose, time_ms=now_ms)
        data_sets = [dataset.data for dataset in used]
        refusal = refusal or privacy.why_unpaid(self._state, data_sets, job.id, self._org)
        refusal = refusal or privacy.why_other_unit(self._state, data_sets, job.privacy_unit)
        return (why_inconsistent(job) or self.why_other_terms(job)) if refusal is None else refusal.reason

    def why_other_terms(self, shown: JobView | studies.StudyView) -> str | None:
        """Why the job or study is not the one that the operator approved, or None."""
        return why_other_terms(self._folder.approvals, shown)

    def is_stored(self, data: str, root: Digest) -> bool:
        """Whether the vault still has this version of `owner/name`, and no persons were excluded from it."""
        if retired_by(self._folder.vault, root) is not None or why_paused(self._folder.vault, self._org, data):
            return False
        if (record := self._records.get((data, root))) is not None and record.exists():
            return True
        records, name = self._vault().records_of(data)
        if (version := records.find(name, root)) is not None:
            self._records[data, root] = records.record_path(version)
        return version is not None

    def is_deleted(self, id_: Digest) -> bool:
        """Whether this member approved a job or study with a version of a data set that is no longer in the vault."""
        match self._approved(id_):
            case SelectedDataSet(data, _, root) if root is not None:
                return not self.is_stored(data, root)
        return False

    def retired_by(self, id_: Digest) -> str | None:
        """The data set from which persons were excluded that the data approved for a job or study still has, if any."""
        selection = self._approved(id_) if has_exclusions(self._folder.vault) else None
        fingerprint = None if selection is None else fingerprint_of(selection)
        return None if fingerprint is None else retired_by(self._folder.vault, fingerprint)

    def why_paused(self, id_: Digest) -> str | None:
        """Why the data set of a job or study is paused after a restore, or None. Only for this member's people."""
        chosen = self._approved(id_) if has_exclusions(self._folder.vault) else None
        return why_paused(self._folder.vault, self._org, chosen.data) if isinstance(chosen, SelectedDataSet) else None

    def _approved(self, id_: Digest) -> SelectedDataSet | FileCommitment | None:
        if id_ not in self._selected:
            study = studies.study(view(self._state, studies.CONTRACT), id_)
            own = self._own_approval(id_) if study is None else study.approval_of(self._org)
            # Without a readable record no data is loaded, and the attempt reports why.
            with suppress(LearnerError, OSError):
                if own is not None and (selection := read_selection(self._folder.approvals, id_, own.data)):
                    self._selected[id_] = selection
        return self._selected.get(id_)

    def deleted(self) -> list[Digest]:
        """The jobs, studies and task items whose decrypted data is still open, although it was deleted or retired."""
        return [id_ for id_, opened in tuple(self._open.items()) if self._is_gone(opened)]

    async def path(self, job: Digest) -> Path:
        own = self._own_approval(job)
        path = await asyncio.to_thread(self._path, job, None if own is None else own.data)
        # Checked in every round, because the budget may be newer than the approval.
        await self.require_no_bypass(path, [] if own is None else [dataset.data for dataset in own.used])
        if (job_view := training.job(view(self._state, training.CONTRACT), job)) is not None and job_view.active:
            await self.record_use(job_view)
        return path

    async def record_use(self, job: JobView) -> None:
        """Add to the audit trail that a job or query reads rows, unless it is there. Raises `LearnerError`."""
        if self._record_use is not None:
            await self._record_use(job)

    async def selection(self, job: Digest) -> FileCommitment | SelectedDataSet | None:
        """The record of the approval on the ledger, or else of the last attempt. Raises `LearnerError`, `OSError`."""
        own = self._own_approval(job)
        return await asyncio.to_thread(read_selection, self._folder.approvals, job, None if own is None else own.data)

    async def read_as(self, job: Digest) -> tuple[str, ...]:
        """The hints with which the job reads its table. Raises `LearnerError`, `OSError`."""
        selection = await self.selection(job)
        return () if selection is None else selection.read_as

    async def study_table(self, study: Digest, approved: Digest) -> tuple[Path, tuple[str, ...]]:
        """The table that this member approved for a study, given its commitment, and the hints that its record implies.

        Raises `LearnerError`, `OSError`.
        """
        path = await asyncio.to_thread(self._path, study, approved, "study")
        selection = await asyncio.to_thread(read_selection, self._folder.approvals, study, approved)
        return path, () if selection is None else selection.read_as

    async def require_no_bypass(self, path: Path, declared: Sequence[str], advice: str = "") -> None:
        """Raise `LearnerError` if the file is a copy of this member's budgeted data, and no budget is charged for it.

        The same goes for a copy of a table from which persons were excluded. `declared` are the data sets that the
        approval names. Raises `OSError`.
        """
        if has_exclusions(self._folder.vault):
            await asyncio.to_thread(lambda: require_no_retired_copy(path, self._vault()))
        budgeted = set(privacy.budgeted(self._state, self._org))
        if charged := budgeted.intersection(declared):
            # A charge in one unit is no guarantee for the persons of a copy whose budget has another.
            units = {None, *(privacy.unit_of(self._state, data) for data in charged)}
            budgeted = {data for data in budgeted if privacy.unit_of(self._state, data) not in units}
        if budgeted:
            await asyncio.to_thread(lambda: require_no_budgeted_copy(path, budgeted, self._vault(), advice))

    async def require_not_rewritten(self, chosen: SelectedDataSet) -> None:
        """Raise `LearnerError` if a private study cannot use this version. Raises `OSError`."""

        def check() -> None:
            records, name = (vault := self._vault()).records_of(chosen.data)
            if records is vault.records and is_rewritten(vault, records.version(name, chosen.number)):
                raise LearnerError(
                    f"an exclusion rewrote version {chosen.number} of {name} as Parquet, so one row may decide how the "
                    "others are read, which a private study cannot allow. Export the table as CSV without the excluded "
                    f"persons, add it with lepton data add as a version of {name}, and approve again"
                )

        try:
            await asyncio.to_thread(check)
        except VaultError as error:
            raise LearnerError(str(error)) from error

    async def excluded(self, data: str, path: Path, unit: str | None) -> int:
        """How many rows, or persons with a unit, were excluded from this version of a data set. Raises `OSError`."""
        rows, persons = zeroed_counts(await asyncio.to_thread(lambda: zeroed_hints(self._vault(), data, path, unit)))
        return rows if unit is None else persons

    async def release(self, job: Digest) -> None:
        await asyncio.to_thread(self._release, job)

    async def close(self) -> None:
        """Release the data of all jobs."""
        for job in tuple(self._open):
            await self.release(job)

    async def choose(self, job: Digest, chosen: SelectedDataSet) -> Path:
        """Use this data set for the job. Returns the path for the learner. Raises `LearnerError`, `OSError`."""
        await self.release(job)
        return await asyncio.to_thread(self._decrypted_path, job, chosen)

    async def keep(self, job: Digest, chosen: SelectedDataSet, approved: Digest | None = None) -> None:
        """Persist the selection, in place of that with the fingerprint `approved` if given. Raises `OSError`."""
        root = None if chosen.root is None else chosen.root.hex()
        content = encode_record(
            {
                "data": chosen.data,
                "number": chosen.number,
                "root": root,
                "notes": chosen.notes,
                "opaque": chosen.is_opaque,
                "read_as": chosen.read_as,
            }
        )
        directory = self._folder.approvals
        await asyncio.to_thread(make_private_folder, directory)
        await asyncio.to_thread(archive_selection, directory, job)
        if approved is not None:
            path = directory / f"{_selection_name(job, approved)}.json"
            await asyncio.to_thread(write_atomically, path, content, mode=PRIVATE_MODE)
        await asyncio.to_thread(write_atomically, directory / f"{job.hex()}.json", content, mode=PRIVATE_MODE)
        self._selected.pop(job, None)

    def _is_gone(self, opened: _DecryptedFile) -> bool:
        return not opened.record.exists() or retired_by(self._folder.vault, opened.root) is not None

    def _own_approval(self, job: Digest) -> Approval | None:
        job_view = training.job(view(self._state, training.CONTRACT), job)
        approvals = () if job_view is None else job_view.approvals
        return next((approval for approval in approvals if approval.org == self._org), None)

    def _path(self, job: Digest, approved: Digest | None, what: str = "job") -> Path:
        if (self._folder.approvals / f"{job.hex()}{_ENDED}").exists():
            raise LearnerError(f"the approval of this {what} ended when this member followed a refounding")
        selection = read_selection(self._folder.approvals, job, approved)
        match selection:
            case None if what == "study":
                raise LearnerError(f"approvals/{job.hex()}.json is missing: restore it, or amend the study")
            case None:
                raise LearnerError(
                    "no data is selected for this job: approve the job with a data file or data set. If you have "
                    f"approved it, restore approvals/{job.hex()}.json, or run: lepton job leave {job.hex()[:16]}"
                )
            case FileCommitment():
                return self._verified_path(job, selection, what)
            case SelectedDataSet():
                return self._decrypted_path(job, selection)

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

    def _decrypted_path(self, job: Digest, chosen: SelectedDataSet) -> Path:
        with self._lock:
            opened = self._open.get(job)
            if opened is not None and self._is_gone(opened):
                fate = "has persons who were excluded" if opened.record.exists() else "has been deleted from the vault"
                raise LearnerError(f"the version of {chosen.data} that was approved {fate}")
            if opened is None:
                opened = self._open[job] = _decrypt(self._vault, chosen)
            return opened.link

    def _release(self, job: Digest) -> None:
        self._checked.pop(job, None)
        with self._lock:
            opened = self._open.pop(job, None)
        if opened is not None:
            opened.close()


@contextmanager
def decrypted(vault: Vault, chosen: SelectedDataSet) -> Iterator[Path]:
    """Yield the path of a data set that is decrypted to memory. Raises `LearnerError`, `OSError`."""
    with closing(_decrypt(lambda: vault, chosen)) as opened:
        yield opened.link


def require_unchanged(path: Path, committed: FileCommitment, what: str = "job") -> None:
    """Raise `LearnerError` unless the file or folder is readable and as it was when the job was approved."""
    try:
        if commit_data(path, committed.path, committed.salt) != committed:
            raise LearnerError(f"{committed.path} has changed since it was approved for this {what}: restore it")
    except OSError as error:
        raise LearnerError(f"cannot read {path}: {error.strerror}") from error
    except DataFolderError as error:
        raise LearnerError(str(error)) from error


def _decrypt(open_vault: Callable[[], Vault], chosen: SelectedDataSet) -> _DecryptedFile:
    """Decrypt the data set to a file in memory. Raises `LearnerError`, `OSError`."""
    try:
        vault = open_vault()
        records, name = vault.records_of(chosen.data)
        version = records.version(name, chosen.number) if chosen.root is None else records.find(name, chosen.root)
        if version is None:
            raise LearnerError(f"the version of {chosen.data} that was approved is not in the vault")
        _require_usable(version, chosen)
        file_name = _original_name(vault, version) if chosen.is_opaque else f"{name}.{version.kind}"
        descriptor = memory_file(name)
        if descriptor is None:
            raise LearnerError(
                "cannot decrypt the data set: this system has no in-memory files. Approve the job with a plain "
                "file in the member's folder, or run the member on Linux"
            )
        try:
            with vault.open(version) as source, os.fdopen(os.dup(descriptor), "wb") as rows:
                shutil.copyfileobj(source, rows, 1 << 20)
            seal_memory_file(descriptor)
            directory = Path(tempfile.mkdtemp(prefix="lepton-rows-"))
            link = directory / file_name
            # Only processes that may read the daemon's memory can open this, and it closes when the daemon exits.
            link.symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
        except BaseException:
            os.close(descriptor)
            raise
    except VaultError as error:
        raise LearnerError(str(error)) from error
    return _DecryptedFile(descriptor, link, records.record_path(version), version.root)


def split_key(path: Path, entropy: Entropy) -> bytes:
    """This member's secret for choosing held-out rows, created on first start. Raises `OSError`."""
    try:
        return path.read_bytes()[:SPLIT_KEY_BYTES]
    except FileNotFoundError:
        key = entropy.bytes(SPLIT_KEY_BYTES)
        write_atomically(path, key, mode=PRIVATE_MODE)
        return key


def read_selection(
    approvals: Path, job: Digest, approved: Digest | None = None
) -> FileCommitment | SelectedDataSet | None:
    """The data chosen for the job. If there were several approvals, `approved` identifies the one on the ledger.

    Raises `LearnerError` if the selection file is damaged.
    """
    earlier = None if approved is None else _read_selection(approvals, _selection_name(job, approved))
    if earlier is None:
        return _read_selection(approvals, job.hex())
    # The same data may have been approved again, with other hints.
    with suppress(LearnerError):
        if (latest := _read_selection(approvals, job.hex())) is not None and fingerprint_of(latest) == approved:
            return latest
    return earlier


def archive_selection(approvals: Path, job: Digest) -> None:
    """Archive the job's previous data selection before a new one is written.

    The old selection is still needed if the previous approval is the one that gets committed.

    Raises `OSError`, `LearnerError`.
    """
    selection = _read_selection(approvals, job.hex())
    if selection is not None and (data := fingerprint_of(selection)) is not None:
        (approvals / f"{job.hex()}.json").replace(approvals / f"{_selection_name(job, data)}.json")


def end_approvals(approvals: Path) -> None:
    """Let no job or study read the data selected for it so far, whatever a ledger says. Raises `OSError`.

    A selection is stored before its approval is submitted, and does not bind the chain.
    """
    for id_ in {path.stem.partition("-")[0] for path in approvals.glob("*.json")}:
        write_atomically(approvals / f"{id_}{_ENDED}", b"", mode=PRIVATE_MODE)


def fingerprint_of(selection: FileCommitment | SelectedDataSet) -> Digest | None:
    """What identifies the data in an approval; None in the oldest records."""
    return selection.commitment if isinstance(selection, FileCommitment) else selection.root


def _selection_name(job: Digest, data: Digest) -> str:
    return f"{job.hex()}-{data.hex()}"


def _read_selection(approvals: Path, name: str) -> FileCommitment | SelectedDataSet | None:
    """Read a selection file; None if there is no such file. Raises `LearnerError` if it is damaged."""
    path = approvals / f"{name}.json"
    try:
        content = read_record(path)
        if "number" not in content:
            return _relocated(approvals.parent, parse_commitment(content))
        root = content.get("root")
        chosen = None if root is None else Digest(bytes.fromhex(root))
        is_opaque, (notes, read_as) = content.get("opaque") is True, parse_lists(content)
        return SelectedDataSet(str(content["data"]), int(content["number"]), chosen, notes, is_opaque, read_as)
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError) as error:
        raise LearnerError(
            f"{path} (the record of this job's approved data) is damaged: restore it from a backup, or delete it and "
            "approve the job again"
        ) from error


def _relocated(root: Path, committed: FileCommitment) -> FileCommitment:
    """Releases before 0.5.0 recorded paths as they were typed, which may lead to where the member's folder once was.

    The path's end then names the file. Every use checks the commitment, so a wrong guess cannot substitute other rows.
    """
    path = Path(relative_name(root, committed.path))
    if not path.is_absolute() and ".." not in path.parts:
        return committed if path == Path(committed.path) else replace(committed, path=path.as_posix())
    ends = (Path(*path.parts[start:]) for start in range(1, len(path.parts)))
    candidates = [replace(committed, path=end.as_posix()) for end in ends if _is_data_in(root, end)]
    if len(candidates) > 1:
        for candidate in candidates:
            with suppress(LearnerError):
                require_unchanged(root / candidate.path, candidate)
                return candidate
    return candidates[0] if candidates else committed


def _is_data_in(root: Path, name: Path) -> bool:
    return ".." not in name.parts and os.path.exists(root / name) and not is_output(root, name)


def _original_name(vault: Vault, version: Version) -> str:
    """The name of a version's file, without any folders: another member may have chosen it."""
    name = next((Path(file.path).name for file in vault.files(version)), "")
    return name if name.strip(".") and "\0" not in name else f"{version.name}.{version.kind}"


def _require_usable(version: Version, chosen: SelectedDataSet) -> None:
    if chosen.is_opaque and version.kind == IMAGES:
        raise LearnerError(f"{version.data} is a folder, which is not decrypted for training: use --data FOLDER")
    if not chosen.is_opaque and version.kind not in TABLE_KINDS.values():
        raise LearnerError(f"{version.data} has type {version.kind}, but training requires a table")
    if version.plain_bytes > OPEN_BYTES_MAX:
        raise LearnerError(
            f"{version.data} is too large to decrypt in memory ({version.plain_bytes} bytes, limit {OPEN_BYTES_MAX}): "
            "add a smaller version"
        )
