"""Verifies the vault: records, chunks, replicas, and the encrypted files beside them.

Chunks in remote storage are left to `lepton data verify`, because reading them can cost money.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.admin.integrity.chunks import Chunks, is_registered, read_digests
from node.app.admin.integrity.stores import FROM_BACKUP, Damage, Part, Stores, describe_failure
from node.app.folder.vaults import records_of
from node.base.messages import Message
from node.base.ports import Sealer
from node.edge.storage import FileError
from node.edge.vault import VaultError, Version, VersionDamaged, VersionNotFound
from node.edge.vault.chunks import chunks_root
from node.edge.vault.downloads import replica_at, replica_chunk_lists
from node.edge.vault.places import Places, chunk_name, is_url
from node.edge.vault.records import Records, received_owners
from node.edge.vault.sealed_files import sealed_files


def own_parts(stores: Stores) -> Iterator[Part]:
    """This member's data."""
    yield from sealed_parts(stores)
    yield from _version_parts(stores, stores.org)


def copy_parts(stores: Stores) -> Iterator[Part]:
    """Other members' data: what was fetched, and replicas."""
    for owner in received_owners(stores.folder.vault):
        yield from _version_parts(stores, owner)
    yield from replica_parts(stores)


def replica_parts(stores: Stores) -> Iterator[Part]:
    """The replicas that this member holds for others."""
    for chunk_list in replica_chunk_lists(stores.folder.vault):
        yield from _parts_of_replica(stores, chunk_list)


def sealed_parts(stores: Stores) -> Iterator[Part]:
    """The small encrypted files, such as the lists of excluded persons."""
    if stores.vault is not None:
        for path in sealed_files(stores.folder.vault):
            yield partial(_verify_sealed, stores.folder.vault, stores.vault.sealer, path)


def _version_parts(stores: Stores, owner: str) -> Iterator[Part]:
    records = records_of(stores.folder, stores.org, owner)
    for chunk_list in records.chunk_lists():
        yield from _StoredVersion(stores, records, owner, chunk_list).parts()


@dataclass(frozen=True, slots=True)
class _StoredVersion:
    """The files of an own or fetched version."""

    stores: Stores
    records: Records
    owner: str
    chunk_list: Path

    def parts(self) -> Iterator[Part]:
        yield self._verify_record
        try:
            version = self.records.version(self._name, self._number)
        except VaultError, ValueError:
            return  # The first part reports it.
        if self._is_read(version) and os.path.isdir(version.place):
            yield from self._chunks(version).parts()

    @property
    def _name(self) -> str:
        return self.chunk_list.parent.name

    @property
    def _number(self) -> int:
        return int(self.chunk_list.stem)

    @property
    def _record(self) -> Path:
        return self.chunk_list.with_suffix(".json")

    def _is_read(self, version: Version) -> bool:
        if self.stores.reads_outside:
            return not is_url(version.place)
        return Places(self.stores.folder.vault).is_inside(version.place)

    def _chunks(self, version: Version) -> Chunks:
        if version.received is None:
            advice = Message.of(
                "if it has replicas, run: {lepton data restore} {name} --version {number}",
                name=version.name,
                number=version.number,
            )
        else:
            advice = Message.of(
                "run: {lepton data remove} {data} --version {number}, and fetch it again",
                data=version.data,
                number=version.number,
            )
        what = f"version {version.number} of {version.data}"
        return Chunks(version.place, version.digests, self._record, what, advice + f". Otherwise, {FROM_BACKUP}")

    def _verify_record(self) -> Iterator[Damage]:
        try:
            yield from self._verify_fields(self.records.version(self._name, self._number))
        except VersionNotFound:
            if self._is_lost():
                yield Damage(self._record, Message.of("{path} is missing", path=self._record), FROM_BACKUP)
        except VersionDamaged, OSError, ValueError:
            if self._record.exists():
                says = Message.of(
                    "{record} is damaged, or does not match {chunk_list} or this member's data keys",
                    record=self._record,
                    chunk_list=self.chunk_list,
                )
                yield Damage(self._record, says, f"for both files, {FROM_BACKUP}")

    def _verify_fields(self, version: Version) -> Iterator[Damage]:
        """Raises `VersionDamaged` if the record has a wrong key, size or folder."""
        vault = self.stores.vault
        if vault is not None:
            vault.key_of(version)
        if not self._is_read(version):
            return
        # `Path.is_dir` raises for a failed disk or a forbidden folder, which is no fault of the record.
        if not os.path.isdir(version.place):
            if self._has_wrong_place(version):
                raise VersionDamaged("the record names the wrong folder")
            says = Message.of(
                "the folder {folder} is missing or unreadable, which {record} names for its chunks",
                folder=version.place,
                record=self._record,
            )
            yield Damage(Path(version.place), says, "mount its disk, or " + self._chunks(version).advice)
        elif vault is not None and version.received is None and not any(self._chunks(version).verify(0)):
            vault.files(version)

    def _has_wrong_place(self, version: Version) -> bool:
        """Whether a missing folder would be in the member's, while the chunks are where they usually are."""
        is_inside = Places(self.stores.folder.vault).is_inside(version.place)
        return is_inside and os.path.exists(Path(self.records.home, chunk_name(version.digests[0])))

    def _is_lost(self) -> bool:
        """An unfinished addition or removal also leaves a chunk list without a record."""
        digests = read_digests(self.chunk_list)
        if not is_registered(self.stores, f"{self.owner}/{self._name}", self._number, digests):
            return False
        return not self.records.was_removed(self._name, chunks_root(list(digests)), self._number)


def _verify_sealed(vault: Path, sealer: Sealer, path: Path) -> Iterator[Damage]:
    try:
        sealer.open(path.name, path.read_bytes())
    except (FileError, OSError) as error:
        if path in sealed_files(vault):
            yield Damage(path, describe_failure(path, error), FROM_BACKUP)


def _parts_of_replica(stores: Stores, chunk_list: Path) -> Iterator[Part]:
    data, number = replica_at(chunk_list)
    what = f"the replica of version {number} of {data}"
    advice = f"delete {chunk_list} and restart the daemon, which fetches the replica again"

    def verify_list() -> Iterator[Damage]:
        record = chunk_list.with_suffix(".record")
        if is_registered(stores, data, number, read_digests(chunk_list)) is False and chunk_list.exists():
            yield Damage(
                chunk_list,
                Message.of("{chunk_list} is damaged: it lists the chunks of {what}", chunk_list=chunk_list, what=what),
                advice,
            )
        elif not record.exists() and chunk_list.exists():
            yield Damage(
                record, Message.of("{record} is missing: it is the record of {what}", record=record, what=what), advice
            )

    yield verify_list
    if not any(verify_list()):
        yield from Chunks(str(chunk_list.with_suffix("")), read_digests(chunk_list), chunk_list, what, advice).parts()
