"""Recognizes copies of tables that have excluded persons, and rules them out. See docs/opt-out.md.

Functions block, and raise `OSError` and `VaultError`.
"""

import hashlib
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from node.app.folder.commitments import file_commitment
from node.app.folder.permits.approvals import approved_files
from node.app.folder.permits.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.limits import GROUP_IDS
from node.base.read_hints import ZEROED
from node.base.types import Digest, OrgId
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.pauses import Pauses
from node.ml.ports import LearnerError
from node.programs.data_folder import DataFolderError, scan
from node.programs.extra_files import digest_of

DIGESTS_CACHED_MAX = 64


def sha256_of(vault: Vault, version: Version) -> Digest:
    """The SHA-256 of a version's only file."""
    with vault.inspect(version) as file:
        return Digest(hashlib.file_digest(file, "sha256").digest())  # type: ignore[arg-type]


def copies_of(tables: Collection[tuple[int, Digest]], vault: Vault, folder: Folder) -> Iterator[Digest]:
    """The fingerprints of all own versions and approved files that have one of these sizes and SHA-256s."""
    sizes = {size for size, _ in tables}
    for version in vault.look()[0]:
        # What cannot be read is not used either.
        with suppress(VaultError):
            is_candidate = version.received is None and version.plain_bytes in sizes
            if is_candidate and (version.plain_bytes, sha256_of(vault, version)) in tables:
                yield version.root
    for approved in approved_files(journal_of(folder).read()):
        if any(file_commitment(approved.salt, sha256) == approved.commitment for _, sha256 in tables):
            yield approved.commitment


def require_no_retired_copy(path: Path, vault: Vault) -> None:
    """Raise `LearnerError` if the file or folder contains a table from which persons were or may be excluded."""
    try:
        files = scan(path).files.values() if path.is_dir() else [str(path)]
        retired = {table: name for name, record in vault.exclusions.all().items() for table in record.retired}
        _require_no_paused_copy(files, vault)
    except (DataFolderError, VaultError) as error:
        raise LearnerError(f"cannot check the data for excluded persons: {error}") from error
    sizes = {size for size, _ in retired}
    for file in files:
        if (size := os.path.getsize(file)) in sizes and (name := retired.get((size, _sha256(Path(file))))):
            raise LearnerError(f"the data still has persons who were excluded from {name}; use --dataset {name}")


def zeroed_hints(vault: Vault, data: str, path: Path, unit: str | None) -> tuple[str, ...]:
    """The hint with which a private job counts what was excluded from this version of a data set, if anything was."""
    records, name = vault.records_of(data)
    if records is not vault.records or not (exclusions := vault.exclusions.read(name)).filtered:
        return ()
    if (origin := exclusions.origin_of(_sha256(path))) is None:
        return ()
    # Imported lazily: loads pyarrow.
    from node.tables.matching import match_names

    values, columns = dict(origin.values), [entry.column for entry in exclusions.lists]
    units = match_names([] if unit is None else [unit], list(values))
    # Only the program knows which column its `group_ids` reads.
    names = match_names(columns, list(values)) if unit == GROUP_IDS else units
    return (f"{ZEROED}{origin.rows},{max((values[name] for name in names), default=0)}",)


def is_rewritten(vault: Vault, version: Version) -> bool:
    """Whether an exclusion wrote this version as Parquet. Its types and labels may then depend on all its rows."""
    filtered = vault.exclusions.read(version.name).filtered if version.kind == "parquet" else ()
    return bool(filtered) and sha256_of(vault, version) in {entry.table for entry in filtered}


def why_paused(vault: Path, org: OrgId, data: str) -> str | None:
    """Why `owner/name` is paused until its operator has checked its exclusions, or None. Needs no key."""
    owner, _, name = data.partition("/")
    return Pauses(vault, write_private).why_paused(name) if owner == org else None


def _require_no_paused_copy(files: Collection[str], vault: Vault) -> None:
    """Compares sizes, because the backup may predate the whole data set, and the ledger has no plaintext digests."""
    for name in vault.pauses.names():
        sizes = vault.pauses.sizes(name) | {version.plain_bytes for version in vault.records.look(name)[0]}
        if any(os.path.getsize(file) in sizes for file in files):
            raise LearnerError(f"the data has the size of a version of {name}, and {vault.pauses.why_paused(name)}")


def _sha256(path: Path) -> Digest:
    """Cached: a padded version has the size of a retired one, and is checked in every round."""
    status = path.stat()
    return _digest(path, (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))


@lru_cache(DIGESTS_CACHED_MAX)
def _digest(path: Path, signature: tuple[int, ...]) -> Digest:
    return Digest(bytes.fromhex(digest_of(path)))
