"""The vault: versioned data sets, encrypted in chunks.

Only a few chunks are in memory at a time, whatever the size of a data set. An interrupted add creates no version, and
the next add deletes its chunks.
"""

import hashlib
import hmac
import os
import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

from node.base.crypto import SealError, open_sealed_with_any, seal
from node.base.errors import ExplainedError
from node.base.extras import optional_imports
from node.base.locks import take_lock
from node.base.ports import Sealer
from node.base.types import Digest, OrgId, PublicKey, is_org_id
from node.edge.vault.backends import ChunkStorage
from node.edge.vault.chunks import chunks_root
from node.edge.vault.derivations import DerivedMarks, KeyMaps
from node.edge.vault.errors import (
    Busy,
    DataSetPaused,
    DuplicateVersion,
    VaultError,
    VersionDamaged,
    VersionNotFound,
    VersionRetired,
)
from node.edge.vault.exclusions import ExclusionStore
from node.edge.vault.extraction import VersionReader
from node.edge.vault.journal import ChunkJournal, OrphanCleanup, sweep
from node.edge.vault.locations import Credentials, check_credentials, redact, without_credentials
from node.edge.vault.originals import Originals
from node.edge.vault.pauses import Pauses
from node.edge.vault.places import Places
from node.edge.vault.records import CHUNKS, RECEIVED, Damage, Records, Version, WriteFile, received_owners
from node.edge.vault.sources import SourceFile
from node.edge.vault.streams import Content
from node.edge.vault.traces import Trace
from node.edge.vault.writing import Progress, VersionWriter

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES = 32
SECRET = "secret"
JOURNALS = "adding"


@dataclass(frozen=True, slots=True)
class Problem:
    """A missing or damaged chunk of a version."""

    chunk: int
    """0 is the manifest."""
    reason: str


class Vault:
    """A member's data sets. All methods block, so the daemon calls them on worker threads."""

    def __init__(
        self,
        folder: Path,
        org: OrgId,
        data_keys: tuple[bytes, ...],
        data_public: PublicKey,
        sealer: Sealer,
        write: WriteFile,
        copy_notice: Callable[[], str | None] = lambda: None,
        count_registered: Callable[[str], int] = lambda data: 0,
    ) -> None:
        """`data_keys` are the private data keys, newest first. `data_public` encrypts the keys of new versions.

        While `copy_notice` returns a reason, nothing outside the member's folder is deleted. `count_registered` returns
        how many versions of `owner/name` the ledger lists. A restored vault may lack some, and skips their numbers.
        """
        self._folder = folder
        self._org = org
        self._data_keys = data_keys
        self._data_public = data_public
        self.sealer = sealer
        self._write = write
        self._credentials = Credentials(folder, sealer, write)
        self._places = Places(folder)
        self._copy_notice = copy_notice
        self._count_registered = count_registered
        self.records = Records(folder, org, write)
        self.exclusions = ExclusionStore(folder, sealer, write)
        self.pauses = Pauses(folder, write)
        self.derived = DerivedMarks(folder, write)
        self.originals = Originals(folder, sealer, write)
        self.key_maps = KeyMaps(folder, sealer, write)

    @property
    def default_place(self) -> str:
        """The folder for the chunks of this member's data sets, unless another location is chosen."""
        return self.records.home

    @property
    def _common_received_place(self) -> str:
        """The folder with stored chunks that are not sorted by their owners. Nothing new is fetched into it."""
        return str((self._folder / RECEIVED / CHUNKS).absolute())

    def storage(self, place: str, *, brief: bool = False) -> ChunkStorage:
        """Open a recorded location with its credentials. `brief` shortens retries. Raises `VaultError`, `OSError`."""
        return ChunkStorage(self._credentials.complete(place), brief=brief)

    def received(self, owner: OrgId) -> Records:
        """The records of data sets that were fetched from this owner.

        Each owner has its own chunk folder, so that it cannot claim or delete another's chunks by listing them.
        """
        return Records(self._folder, owner, self._write, is_received=True)

    def all_received(self) -> list[Version]:
        """All versions that were fetched from others. Raises `VersionDamaged`."""
        by_owner = self._received_of_all()
        return [version for records in by_owner for name in records.names() for version in records.versions(name)]

    def look(self, *, own: bool = True) -> tuple[list[Version], list[Damage]]:
        """All versions, own ones first, and those whose record is damaged. Without `own`, only the fetched ones."""
        by_owner = [self.records, *self._received_of_all()] if own else self._received_of_all()
        results = [records.look(name) for records in by_owner for name in records.names()]
        return [v for versions, _ in results for v in versions], [d for _, damages in results for d in damages]

    def delete_received(self, owner: OrgId, digests: Iterable[Digest]) -> None:
        """Delete the chunks of a fetch that was stopped. Raises `OSError`, `VersionDamaged`."""
        records = self.received(owner)
        chunks, wanted = ChunkStorage(records.home), _digests_in(records)
        for digest in digests:
            if digest not in wanted:
                chunks.delete(digest)

    def sweep_common_received(self) -> None:
        """Delete the chunks of unfinished fetches in the common folder. Raises `OSError`, `VersionDamaged`."""
        if Path(self._common_received_place).exists():
            ChunkStorage(self._common_received_place).delete_all_except(_digests_in(*self._received_of_all()))

    def full_name(self, name: str) -> str:
        """`owner/name` for one of this member's data sets."""
        return f"{self._org}/{name}"

    def records_of(self, data: str) -> tuple[Records, str]:
        """Find the records for `name` (own) or `owner/name`. Also returns the bare name. Raises `VersionNotFound`."""
        owner, slash, name = data.rpartition("/")
        if not slash or owner == self._org:
            return self.records, name
        if not is_org_id(owner):
            raise VersionNotFound(
                f"invalid data set name {data!r}: use NAME for your own, OWNER/NAME for a received one"
            )
        return self.received(OrgId(owner)), name

    def encrypt_version_key(self, key: bytes, data: str, id_: bytes) -> bytes:
        """Encrypt a version's key for its record."""
        return seal(self._data_public, key, _key_context(data, id_))

    def key_of(self, version: Version) -> bytes:
        """Decrypt a version's key. Raises `VersionDamaged`."""
        try:
            return open_sealed_with_any(self._data_keys, version.sealed_key, _key_context(version.data, version.id))
        except SealError as error:
            raise VersionDamaged(
                f"the key of version {version.number} of {version.name} matches none of this member's data keys: "
                "restore the version's record, or the keys, from a backup"
            ) from error

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Lock the vault, so that no other process adds or deletes chunks. Raises `Busy`, `OSError`.

        This also protects new chunks that are in no record yet.
        """
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            lock = take_lock(self._folder / "lock")
        except BlockingIOError as error:
            raise Busy("another command is writing to this vault: wait for it to finish") from error
        try:
            yield
        finally:
            os.close(lock)

    def add(
        self,
        source: Content,
        name: str,
        *,
        label: str,
        purpose: str,
        now_ms: int,
        place: str | None = None,
        progress: Progress = lambda count: None,
        origin: bytes | None = None,
        copy_of: Version | None = None,
        is_repeat: bool = False,
    ) -> Version:
        """Encrypt and store a new version.

        `origin` says how a snapshot of changing data was made, and is stored encrypted. Such data may return to an
        earlier state, so only the newest version counts as a duplicate, and then gets this origin. With `copy_of`,
        the new version takes that one's position, and is never a duplicate. Nor is one that `is_repeat`.

        Raises `DuplicateVersion` if a version has exactly the same data, `SourceRefused`, `VaultError`, `OSError`.
        """
        place = place or self.default_place
        check_credentials(place)
        has_credentials = without_credentials(place) != place
        url = (ChunkStorage(place) if has_credentials else self.storage(place)).pinned_url()
        chunks = ChunkStorage(url)
        # Locked until the end, or another command would delete these chunks, which are in no record yet.
        with self.alone():
            if url not in (chunks.url, self._credentials.complete(chunks.url)):
                # Other versions may depend on the stored credentials, so a typo must not replace them.
                chunks.check_writable()
                self._credentials.keep(url)
            return self._add(source, name, label, purpose, now_ms, chunks, progress, origin, copy_of, is_repeat)

    def _add(
        self,
        source: Content,
        name: str,
        label: str,
        purpose: str,
        now_ms: int,
        chunks: ChunkStorage,
        progress: Progress,
        origin: bytes | None,
        copy_of: Version | None,
        is_repeat: bool,
    ) -> Version:
        # If a record is damaged, its chunks are unknown, so nothing may be deleted.
        with suppress(VersionDamaged):
            self._sweep(chunks)
        # Compression would undo the padding of linkages and exclusions, and relays and holders see the chunks' lengths.
        compresses = name not in self.derived and not self.exclusions.read(name).lists
        key, id_ = secrets.token_bytes(KEY_BYTES), secrets.token_bytes(16)
        # Not needed for the vault's own folder, where left-over chunks can be found by searching.
        journal = None if chunks.url == self.default_place else self._new_journal(chunks.url)
        data = f"{self._org}/{name}"
        writer = VersionWriter(AESGCM(key), self._secret(), data, id_, chunks, journal, compresses=compresses)
        try:
            fingerprint = writer.write(source, progress)
            if copy_of is None and not is_repeat:
                self._reject_duplicate(name, fingerprint, origin)
            writer.finish(source.files)
            version = Version(
                owner=self._org,
                name=name,
                number=max(self.records.next_number(name), self._count_registered(data) + 1),
                id=id_,
                kind=source.kind,
                label=label,
                purpose=purpose,
                columns=source.columns,
                plain_bytes=source.plain_bytes,
                sealed_bytes=writer.sealed_bytes,
                root=chunks_root(writer.digests),
                digests=tuple(writer.digests),
                sealed_key=self.encrypt_version_key(key, writer.data, id_),
                place=chunks.url,
                fingerprint=fingerprint,
                added_ms=now_ms,
                transaction=None,
                copy_of=None if copy_of is None else copy_of.copy_of or copy_of.root,
                position=0 if copy_of is None else copy_of.order[0],
                is_derived=name in self.derived,
                extras=source.extras,
                encoding=source.encoding,
            )
            self._keep_origin(version, origin)
            self.records.keep(version)
        except BaseException:
            if journal is None:
                # If the record was written before the interruption, the version is complete.
                if self.records.find(name, chunks_root(writer.digests)) is None:
                    writer.undo()
            else:
                # Ignore cleanup errors: if the storage has failed, the original error is more useful.
                with suppress(VaultError, OSError):
                    self._sweep_listed()
            raise
        finally:
            if journal is not None:
                journal.close()
        if journal is not None:
            journal.path.unlink()
        return version

    def _reject_duplicate(self, name: str, fingerprint: bytes, origin: bytes | None) -> None:
        versions = sorted(self.records.look(name)[0], key=lambda version: version.order)
        candidates = versions if origin is None else [each for each in versions[-1:] if each.copy_of is None]
        for existing in reversed(candidates):
            if existing.fingerprint == fingerprint and self.exclusions.retired_by(existing.root) is None:
                if origin:
                    self._keep_origin(existing, origin)
                raise DuplicateVersion(
                    name, existing.number, is_latest=existing is versions[-1] and not existing.copy_of
                )

    def _keep_origin(self, version: Version, origin: bytes | None) -> None:
        if origin is not None:
            path = self.records.origin_path(version)
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._write(path, self.sealer.seal(path.name, origin))

    def origin(self, version: Version) -> bytes | None:
        """The `origin` that an own version was added with, if any. Raises `VersionDamaged`, `OSError`."""
        path = self.records.origin_path(version)
        try:
            return self.sealer.open(path.name, path.read_bytes())
        except FileNotFoundError:
            return None
        except ExplainedError as error:
            raise VersionDamaged(
                f"cannot decrypt the query of version {version.number} of {version.name}: restore {path} from a "
                "backup, or add the data set again"
            ) from error

    def sweep(self) -> list[OrphanCleanup]:
        """Delete orphaned chunks from storage outside the vault's folder. Returns one result per location.

        Raises `OSError`, and `Busy` while another command is adding data.
        """
        if not self._journals():
            return []
        with self.alone():
            return self._sweep_listed()

    def published(self, version: Version, transaction: bytes) -> Version:
        """Record the transaction that put the version on the ledger. Raises `OSError`."""
        journaled = replace(version, transaction=transaction)
        self.records.keep(journaled)
        return journaled

    def verify(self, version: Version, progress: Progress = lambda count: None) -> list[Problem]:
        """Read and decrypt every chunk. Returns all problems. Raises `VersionDamaged` if the key is damaged."""
        opened = self._reader(version)
        problems = []
        for index in range(len(version.digests)):
            try:
                progress(len(opened.chunk(index)))
            except VersionDamaged as error:
                problems.append(Problem(index, str(error)))
        return problems

    def files(self, version: Version) -> tuple[SourceFile, ...]:
        """The files of a version. Raises `VersionDamaged`."""
        return self._reader(version).files()

    def require_usable(self, version: Version) -> None:
        """Raise `VersionRetired` if persons were excluded from the version, and `DataSetPaused` if some may be."""
        if (successor := self.exclusions.retired_by(version.root)) is not None:
            raise VersionRetired(version.name, version.number, successor)
        if version.received is None and (why := self.pauses.why_paused(version.name)):
            raise DataSetPaused(why)

    def is_paused(self, root: Digest) -> bool:
        """Whether the version with this fingerprint belongs to a paused data set."""
        return any(self.records.find(name, root) for name in self.pauses.names())

    def keyed_digest(self, purpose: bytes, content: bytes) -> bytes:
        """An HMAC that only this vault and its backups can compute. Raises `OSError`."""
        return hmac.digest(hmac.digest(self._secret(), purpose, "sha256"), content, "sha256")

    def open(self, version: Version) -> BinaryIO:
        """Like `inspect`, for using the data. Raises `VersionRetired` too."""
        self.require_usable(version)
        return self.inspect(version)

    def inspect(self, version: Version) -> BinaryIO:
        """Open a version that has a single file, for reading and seeking. Reading may also raise `VersionDamaged`.

        Raises `VersionDamaged`, and `VaultError` if the version has several files.
        """
        return self._reader(version).open()

    def sha256(self, version: Version | Trace, *, brief: bool = False) -> Digest:
        """That of a version's only file, even after its removal. Raises `VaultError`."""
        if isinstance(version, Version):
            with self._reader(version, brief=brief).open() as file:
                return Digest(hashlib.file_digest(file, "sha256").digest())  # type: ignore[call-overload]
        try:
            return Digest(self.sealer.open(version.root.hex(), version.sealed_sha256))
        except ExplainedError as error:
            raise VersionDamaged(f"the content of a removed version of {version.name} is unknown") from error

    def extract(self, version: Version, folder: Path, progress: Progress = lambda count: None) -> list[Path]:
        """Write the version's decrypted files to `folder`, and return their paths. Raises `VersionDamaged`, `OSError`.

        Also raises what `require_usable` does.
        """
        self.require_usable(version)
        return self._reader(version).extract(folder, progress)

    def remove(self, version: Version) -> OrphanCleanup:
        """Delete a version with its record, key and chunks.

        If some chunks cannot be deleted now, the result says so, and the next `sweep` tries again. Raises `Busy` while
        another command adds data, `OSError`.
        """
        records = self.records if version.received is None else self.received(version.owner)
        sealed_sha256 = b""
        # A version that cannot be read must still be removable.
        with suppress(VaultError, OSError):
            sealed_sha256 = self.sealer.seal(version.root.hex(), self.sha256(version, brief=True))
        return self._remove(records, version, version.place, version.digests, sealed_sha256)

    def remove_damaged(self, damage: Damage) -> OrphanCleanup:
        """Like `remove`, for a damaged version. Deletes those chunks in the vault that its list still names."""
        records, _ = self.records_of(damage.data)
        return self._remove(records, damage, records.home, records.listed(damage), b"")

    def _remove(
        self, records: Records, version: Version | Damage, place: str, digests: Iterable[Digest], sealed_sha256: bytes
    ) -> OrphanCleanup:
        # The vault itself may be a link to another disk.
        self._require_deletable(str(self._folder))
        with self.alone():
            journal = self._new_journal(place)
            try:
                journal.put(*digests)
            finally:
                journal.close()
            records.forget(version, sealed_sha256)
            try:
                wanted = self._referenced()
            except VersionDamaged as error:
                return OrphanCleanup(redact(place), 0, str(error))
            return sweep(journal.path, wanted, self._places, self._storage_to_sweep)

    def _secret(self) -> bytes:
        """The key for fingerprints of data. It is random, and stored encrypted."""
        path = self._folder / SECRET
        if not path.exists():
            self._write(path, self.sealer.seal(SECRET, secrets.token_bytes(KEY_BYTES)))
        return self.sealer.open(SECRET, path.read_bytes())

    def _sweep(self, chunks: ChunkStorage) -> None:
        """Delete the chunks that interrupted commands left."""
        self._sweep_listed()
        if chunks.url != self.default_place or not Path(chunks.url).exists():
            return
        with suppress(PermissionError):
            self._storage_to_sweep(chunks.url).delete_all_except(self._referenced())

    def _storage_to_sweep(self, place: str) -> ChunkStorage:
        self._require_deletable(place)
        return self.storage(place, brief=True)

    def _require_deletable(self, place: str) -> None:
        """A copy of the member's folder shares outside storage with the live member. Raises `PermissionError`."""
        if not self._places.is_inside(place) and (notice := self._copy_notice()):
            raise PermissionError(f"{redact(place)} was left unchanged: {notice}")

    def _new_journal(self, place: str) -> ChunkJournal:
        return ChunkJournal(self._folder / JOURNALS, self._places.recorded(place))

    def _journals(self) -> list[Path]:
        folder = self._folder / JOURNALS
        return sorted(folder.iterdir()) if folder.is_dir() else []

    def _sweep_listed(self) -> list[OrphanCleanup]:
        """Delete journaled chunks that belong to no version. Unreachable storage is retried on the next call."""
        journals = self._journals()
        wanted = self._referenced() if journals else set()
        return [sweep(journal, wanted, self._places, self._storage_to_sweep) for journal in journals]

    def _received_of_all(self) -> list[Records]:
        return [self.received(owner) for owner in received_owners(self._folder)]

    def _referenced(self) -> set[Digest]:
        """The chunks of all versions. Not grouped by location, because one folder can have several names."""
        return _digests_in(self.records, *self._received_of_all())

    def _reader(self, version: Version, *, brief: bool = False) -> VersionReader:
        key = AESGCM(self.key_of(version))
        return VersionReader(key, version.data, version, self.storage(version.place, brief=brief))


def _digests_in(*owners: Records) -> set[Digest]:
    """The chunks of all versions in these records. Raises `VersionDamaged`."""
    versions = (version for records in owners for name in records.names() for version in records.versions(name))
    return {digest for version in versions for digest in version.digests}


def _key_context(data: str, id_: bytes) -> bytes:
    return b"lepton/vault-key\x00" + data.encode() + b"\x00" + id_
